"use strict";
// The search language. An operation must match every term: `field:word` searches one field, and a plain word anything
// that the report says about the operation.
const Search = (() => {
  const ALIASES = { operation: "f", op: "f", mode: "read", event: "index", events: "index", invoked: "time", latency: "took", status: "outcome", client: "process" };
  const OUTCOMES = { ok: ["ok"], fail: ["failed"], info: ["indeterminate", "unknown", "info", "?"], open: ["indeterminate", "unknown", "open", "?"] };
  const SYNONYMS = { cas: ["compare-and-set"], txn: ["transaction"], write: ["wrote"] };
  const FILLERS = new Set(["on", "of", "to", "from", "at", "by", "in", "the"]);  // as in "Lost on set2" or "add of 35"
  const words = (text) => text.toLowerCase().split(/[\s:,()-]+/).filter(Boolean);
  const isOperation = (f, wanted) => f === wanted || (Object.hasOwn(SYNONYMS, f) && SYNONYMS[f].includes(wanted));

  function terms(query) {
    return (query.match(/(?:[^\s"]+|"[^"]*")+/g) || []).map((part) => ({ text: part.replaceAll('"', ""), quoted: part.startsWith('"') }));
  }

  // Rewrites what the report prints as several words, such as "process 11" or "6.204 s", to one term.
  function joined(query) {
    return query.replace(/"[^"]*"|[^"]+/g, (part) => part.startsWith('"') ? part : part
      .replace(/\b(process|event|anomaly|fault|term|log)(?: index)?:? (#?\d+)\b:?/gi, "$1:$2").replace(/^(\d+): /, "anomaly:$1 ").replace(/\b(key|node|outcome|error|session): /gi, "$1:")
      .replace(/(?<![\w:-])stale reads?\b/gi, "stale:yes").replace(/\bread mode:? (?=\S)/gi, "read:").replace(/(\d) (s|ms|µs)(?![^\s,)])/g, "$1$2").replaceAll("->", "→"));
  }

  // Numbers match whole (52 does not find 152), other text anywhere.
  function contains(wanted) {
    if (!/^-?\d+$/.test(wanted)) return (text) => text.toLowerCase().includes(wanted);
    const whole = new RegExp(`(^|[^\\w.-])${wanted}($|[^\\w.])`);
    return (text) => whole.test(text);
  }

  // Returns a function from a query to `fits`, which is null for an empty query, and `problem`, a sentence or "".
  function over(H) {
    const { data } = H, any = (tests) => (i) => tests.some((fits) => fits?.(i));
    const roles = data.tracks.flatMap(({ nodes, roles }) => roles.map(([node, from, to, role, term]) => ({ node: nodes[node], from, to, role, term })));
    const integer = (wanted, fits) => /^\d+$/.test(wanted) ? (i) => fits(i, +wanted) : null;

    const column = (name, fits) => (wanted) => {
      const found = data.words[name].map((text) => fits(text.toLowerCase(), wanted));
      return found.includes(true) ? (i) => found[data[name][i]] === true : () => false;
    };
    const exact = (name) => column(name, (text, wanted) => text === wanted);

    function during(spans, applies = () => true) {
      return (i) => spans.some((span) => H.call[i] <= span.to && H.end[i] >= span.from && applies(span, i));
    }

    // Selects the operations whose node had a matching role and term at the time.
    function servedIn(fits) {
      const spans = roles.filter(({ role, term }) => fits(role, term));
      return during(spans, ({ node }, i) => node === H.word("node", i));
    }

    // A single number matches to its last digit.
    const range = (unit, value) => (wanted) => {
      const [, sign, low, high, suffix] = /^([<>]?)=?(\d+\.?\d*|\.\d+)(?:-(\d+\.?\d*))?(s|ms|µs|us)?$/.exec(wanted) || [];
      if (low === undefined) return null;
      const scale = suffix ? { s: 1e6, ms: 1e3 }[suffix] ?? 1 : unit, digit = scale / 10 ** (low.split(".")[1]?.length ?? 0);
      if (sign) return (i) => sign === ">" ? value(i) > low * scale : value(i) < low * scale;
      if (high) return (i) => value(i) >= low * scale && value(i) <= high * scale;
      return (i) => value(i) >= low * scale - digit / 2 && value(i) < low * scale + digit;  // rounded or truncated
    };

    // The word "write" in "lost write" picks out the anomaly's writes. A word that names none of its operations finds all.
    function anomaly(wanted) {
      if (wanted.startsWith("-")) return () => false;
      const named = new Set(H.anomalous.filter(fields.f(wanted)).map(H.anomalyNumber)), parts = words(wanted);
      const found = data.kinds.map((kind, k) => {
        const known = words(`${kind} ${data.titles[k]}`);
        return !named.has(k + 1) && parts.length > 0 && parts.every((part) => known.some((word) => word.startsWith(part) && !/^\d/.test(part)));
      });
      return (i) => H.isAnomalous[i] && found[H.anomalyNumber(i) - 1];
    }

    const isNamed = (wanted) => ({ id, brief }) => [id, ...brief.toLowerCase().split(" ")].some((word) => word === wanted || word === `#${wanted}`);

    const fields = {
      f: column("f", isOperation),
      key: exact("key"), node: exact("node"), read: exact("read"), session: exact("session"),
      error: column("error", (text, wanted) => contains(wanted)(text)),
      value(wanted) { const fits = contains(wanted); return (i) => fits(data.value[i]); },
      process: (wanted) => integer(wanted.replace(/^p/, ""), (i, number) => data.process[i] === number),
      index: (wanted) => integer(wanted, (i, number) => H.index[i] === number || H.index[i] + Math.max(data.completed[i], 0) === number),
      log: (wanted) => integer(wanted, (i, number) => data.log[i] === number || data.min[i] === number),
      outcome(wanted) {
        if (wanted.startsWith("-")) return null;
        const found = data.outcomes.map((name) => OUTCOMES[name].some((word) => word.startsWith(wanted)) || ` ${words(H.OUTCOMES[name]).join(" ")} `.includes(` ${words(wanted).join(" ")} `));
        return found.includes(true) ? (i) => found[H.outcome[i]] : null;
      },
      anomaly: (wanted) => integer(wanted, (i, number) => H.anomalyNumber(i) === number) ?? anomaly(wanted),
      time: range(1e6, (i) => H.call[i]), completed: range(1e6, (i) => H.took[i] < 0 ? Infinity : H.end[i]),
      took: range(1e3, (i) => H.took[i] < 0 ? Infinity : H.took[i]),
      fault: (wanted) => during(data.faults.filter(isNamed(wanted))),
      phase: (wanted) => during(data.phases.filter(({ name }) => ` ${name.toLowerCase()} `.includes(` ${wanted} `))),
      role: (wanted) => servedIn((role) => role.toLowerCase() === (wanted === "leads" ? "leader" : wanted)),
      stale(wanted) {
        const stale = new Set(data.stale);
        return ["yes", "no"].includes(wanted) ? (i) => stale.has(H.index[i]) === (wanted === "yes") : null;
      },
      term: (wanted) => servedIn((_, term) => term === wanted),
    };
    const EXPECTED = { stale: "yes or no", outcome: "ok, failed or indeterminate", time: "seconds, such as 6.2, >6 or 6-7", completed: "seconds, such as 6.2, >6 or 6-7", took: "milliseconds, such as >100 or 5-10" };

    // The fields with few values, so that a misspelled one can be told from one that no operation has.
    const VALUES = {
      f: () => data.words.f, node: () => [...data.nodes, ...data.words.node], read: () => data.words.read,
      phase: () => data.phases.map(({ name }) => name), role: () => roles.map(({ role }) => role),
      fault: () => data.faults.map(({ brief }) => brief.split(" ")[1]),
    };

    function unknownValue(name, wanted, fits) {
      if (!wanted || !Object.hasOwn(VALUES, name) || H.call.some((_, i) => fits(i))) return "";
      if (name === "fault" && data.faults.some(isNamed(wanted))) return "";
      const known = [...new Set(VALUES[name]())].filter(Boolean);
      if (known.some((value) => ` ${value.toLowerCase()} `.includes(` ${wanted} `))) return "";
      const listed = known.slice(0, 12).join(", ") + (known.length > 12 ? ", …" : "");
      return `This run has no ${name}:${wanted}.${listed && ` It has ${listed}.`}`;
    }

    const PLAIN = ["f", "key", "node", "read", "session", "error", "value", "process", "index", "log", "outcome", "phase", "role"];

    function anywhere(wanted) {
      const { fault, time, completed, took } = fields, tests = PLAIN.map((name) => fields[name](wanted));
      // "f1" is a key and "1" a value, so a plain word names a fault only as it is displayed.
      if (!/^f?\d/.test(wanted)) tests.push(fault(wanted), anomaly(wanted));
      if (/\d(\.\d+|s)$/.test(wanted)) tests.push(time(wanted), completed(wanted));
      if (/\d[mµ]?s$/.test(wanted)) tests.push(took(wanted), fields.error(wanted.replace(/[mµ]?s$/, " $&")));
      if (wanted.includes(" ")) tests.push(parse(wanted).fits);
      return any(tests);
    }

    function test({ text, quoted }, problems) {
      const wanted = text.toLowerCase(), [, typed, rest] = (!quoted && /^([a-z][a-z_-]*):(.*)$/.exec(wanted)) || [];
      const name = Object.hasOwn(ALIASES, typed) ? ALIASES[typed] : typed;
      if (Object.hasOwn(fields, name)) {
        const fits = rest ? fields[name](rest) : () => true;  // the rest is still being typed
        problems.push(fits ? unknownValue(name, rest, fits) : `"${typed}:" takes ${EXPECTED[name] ?? "a number"}.`);
        return fits ?? (() => false);
      }
      const bare = wanted.replace(/^\(|[):,;.]+$/g, "");  // punctuation that was copied with the word
      const fits = bare && bare !== wanted ? any([anywhere(wanted), anywhere(bare)]) : anywhere(wanted);
      if (!quoted && /^-[a-z]/.test(wanted)) problems.push(`A search cannot exclude words: "${text}" is searched for as it is.`);
      // An error or a value may contain a colon too.
      if (typed && !H.call.some((_, i) => fits(i))) problems.push(`Unknown field "${typed}". The fields are ${Object.keys(fields).join(", ")}.`);
      return fits;
    }

    // In "add 35", the number is the operation's value, and not an event or a process that happens to have it.
    function phrased(all) {
      const telling = all.filter(({ text, quoted }) => quoted || !FILLERS.has(text.toLowerCase()));
      return (telling.length ? telling : all).map((term, k, kept) => {
        const isValue = k > 0 && /^-?\d+$/.test(term.text) && data.words.f.some((f) => isOperation(f.toLowerCase(), kept[k - 1].text.toLowerCase()));
        return isValue ? { text: `value:${term.text}`, quoted: false } : term;
      });
    }

    function parse(query) {
      const problems = [], tests = phrased(terms(joined(query))).map((term) => test(term, problems));
      return { fits: tests.length ? (i) => tests.every((fits) => fits(i)) : null, problem: problems.find(Boolean) ?? "" };
    }
    return parse;
  }

  // Returns the innermost blocks of the page's own text that contain all words of a query.
  function inPage(query) {
    const wanted = terms(query).map(({ text }) => contains(text.toLowerCase()));
    const blocks = [...document.querySelectorAll("main :is(h1, h2, h3, h4, p, li, tr, dl > div, summary, pre, .command, .drawing)")];
    const found = blocks.filter((block) => !block.closest("#logs, #chosen, #match-table, #search-notes, .steps") && wanted.every((fits) => fits(spaced(block))));
    return found.filter((block, k) => !block.contains(found[k + 1] ?? null));
  }

  const texts = new WeakMap();
  function spaced(block) {
    if (!texts.has(block)) texts.set(block, [block.textContent, ...[...block.children].map((child) => child.textContent)].join(" "));
    return texts.get(block);
  }

  return { terms, over, inPage };
})();
