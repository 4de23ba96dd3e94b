"use strict";
// The report's timeline: its tracks, the selection that the logs and the panels follow, the search box, and the URL fragment for the current view.
const Explorer = (() => {
  const { element, seconds, duration } = Raftstorm, $ = (id) => document.getElementById(id);
  const data = Raftstorm.read("history-data"), H = RunHistory(data), axis = TimeAxis(0, Math.max(data.end, 1) * 1.01);
  const PAGE = 50, MANY_FAULTS = 20, NODE_TONES = ["write", "read", "kind-0", "cas", "kind-3", "kind-2", "kind-4", "kind-6"];
  let matches = null, matchIndex = -1, chosen = [], moment = null;

  const faults = data.faults.map((fault) => ({
    ...fault, tone: `kind-${fault.colour}`, names: [fault.name, fault.brief, `${fault.label} ${fault.kind}`, fault.label],
    lines: [fault.name, `${seconds(fault.sure[0], 3)} to ${fault.lifted ? seconds(fault.sure[1], 3) : "the end (healing not confirmed)"}`,
      ...(fault.lifted ? [`healing confirmed at ${seconds(fault.to, 3)}`] : [])],
  }));
  const phases = data.phases.map((phase, k) => ({ ...phase, tone: k % 2 ? "line" : "fail", names: [phase.name] }));
  const clocks = data.nodes.flatMap((name, k) => data.offsets[name] ? [{ name, tone: NODE_TONES[k % 8], ...data.offsets[name] }] : []);
  const offset = (ms) => `${ms > 0 ? "+" : ""}${Math.abs(ms) >= 1000 ? `${+(ms / 1000).toPrecision(3)} s` : `${+ms.toPrecision(3)} ms`}`;
  const operations = OperationRows(H, { most: 260 }), parse = Search.over(H);
  const logData = Raftstorm.read("logs-data"), logs = logData && LogPanel(logData, axis, NODE_TONES);
  const tracks = [
    ...(phases.length ? [Tracks.spans("phase", phases, { most: 1 })] : []),
    ...faultTracks(),
    ...(data.curve ? [probabilityTrack(data.curve)] : []),
    ...(data.backlog ? [Tracks.curves("backlog", [{ name: "accepted, but not yet seen by a read", tone: NODE_TONES[0], ...data.backlog }], String)] : []),
    ...data.tracks.map(({ nodes, roles, title }) => Tracks.nodes(nodes, roles, title)),
    ...versionTracks(),
    ...(data.overview ? [Tracks.spans("in detail", data.overview.periods.map(([from, to]) => ({ from, to, tone: "link", names: ["single operations"] })))] : []),
    operations,
    ...(data.timed ? [Tracks.latency(H), Tracks.throughput(H)] : []),
    Tracks.curves("clocks", clocks, offset),
    ...(logs ? [logs.track] : []),
  ];
  const timeline = Timeline($("timeline"), axis, tracks, {
    label: "Timeline of the run. Arrow keys move, plus and minus zoom, Home shows all, N and P go to the next and previous match or anomaly. Matches are also listed in the table below.",
    spans: () => faults, choose: (found) => choose(found),
    marks: () => [{ times: (matches ?? []).map((i) => H.call[i]), tone: "link" }, { times: H.anomalous.map((i) => H.call[i]), tone: "invalid" }],
    keys: { n: () => step(1), p: () => step(-1), Escape: () => { timeline.canvas.blur(); choose(null); } },
  });

  logs?.onChange(timeline.redraw);
  logs?.onPick(chooseLine);

  // The selected moment is a line across all tracks.
  const cursor = element("div", { className: "moment-cursor", hidden: true });
  function placeCursor() {
    cursor.hidden = moment === null || moment < axis.from || moment > axis.to;
    if (!cursor.hidden) cursor.style.left = `${timeline.x(moment)}px`;
  }
  $("timeline").append(cursor);
  axis.onChange(placeCursor);
  new ResizeObserver(() => requestAnimationFrame(placeCursor)).observe($("timeline"));

  // Marks a moment on the timeline and in the panels, with the given operations or else with those in progress.
  function setMoment(time, list = []) {
    moment = time;
    placeCursor();
    Workspace.highlight(time, (index) => {
      const i = H.byIndex(index);
      return list.length ? list.includes(i) : time !== null && H.call[i] <= time && time <= H.end[i];
    });
    if (ready) Workspace.scrollToSelected();
  }

  function chooseLine(time) {
    showOperations([]);
    setMoment(time);
    const half = (axis.to - axis.from) / 2;
    if (time !== null && (time < axis.from || time > axis.to)) axis.show(time - half, time + half);
  }

  // Selects a period, or a moment if both times are equal.
  function chooseSpan(from, to, text) {
    const room = to > from ? (to - from) * 0.1 + 1000 : 1e6;
    showOperations([]);
    logs?.select({ from, to, marks: text ? [{ time: from, text }] : [] });
    setMoment(from);
    axis.show(from - room, to + room);
  }

  // Many faults leave no room for their names, so each kind then gets a track of its own.
  function faultTracks() {
    if (faults.length <= MANY_FAULTS) return [Tracks.spans("faults", faults)];
    const kinds = [...new Set(faults.map((fault) => fault.kind))].sort();
    return kinds.map((kind) => Tracks.spans(kind, faults.filter((fault) => fault.kind === kind)));
  }

  // One track for each node of a run with upgrades. A version has the same colour in all of them.
  function versionTracks() {
    const nodes = Object.entries(data.versions), known = [...new Set(nodes.flatMap(([, rows]) => rows.map(([, , version]) => version)))];
    return nodes.map(([node, rows]) => Tracks.spans(`${node} version`, rows.map(([from, to, version]) => (
      { from, to, tone: NODE_TONES[known.indexOf(version) % 8], names: [version, version.split(" (")[0], version.split("/").pop()] }
    )), { most: 1 }));
  }

  // The details of a chosen operation or fault stay below the canvas.
  function choose(found) {
    pick(found?.operation === undefined ? [] : [found.operation]);
    if (found?.line !== undefined) logs.selectLine(found.line);
    else if (found?.span?.id !== undefined) chooseFault(found.span);
  }

  function chooseFault({ id, name, lines, from, to, lifted }) {
    const details = [...document.querySelectorAll("[data-fault]")].find((item) => item.dataset.fault === id);
    const evidence = element("button", { type: "button", textContent: "Show evidence", onclick: () => Raftstorm.reveal(details) });
    $("chosen").replaceChildren(element("p", {}, `${lines.join(", ")} `, details ? evidence : ""));
    setMoment(from);
    logs?.select({ from, to, marks: [{ time: from, text: `injecting ${name}` }, ...(lifted ? [{ time: to, text: `healed ${name}` }] : [])] });
  }

  function pick(list) {
    showOperations(list);
    logs?.select(list.length ? selection(list.slice(0, 20)) : null);
    setMoment(list.length ? Math.max(...list.map((i) => H.end[i])) : null, list);
  }

  function showOperations(list) {
    chosen = list;
    operations.choose(list);
    $("chosen").replaceChildren(...list.slice(0, 20).map((i) => {
      const fields = H.describe(i).map(([name, text]) => element("div", {}, element("dt", { textContent: name }), element("dd", { textContent: `${text}` })));
      return element("dl", {}, ...fields);
    }));
    timeline.redraw();
    addressSoon();
  }

  function selection(list) {
    const marks = list.flatMap((i) => {
      const what = [`p${data.process[i]}`, H.word("node", i) && `on ${H.word("node", i)}`, H.word("key", i), H.label(i)].filter(Boolean).join(" ");
      return [{ time: H.call[i], text: `invoked: ${what}` }, ...(H.took[i] < 0 ? [] : [{ time: H.end[i], text: `completed: ${what}` }])];
    }).sort((one, other) => one.time - other.time);
    return { from: marks[0].time, to: marks.at(-1).time, marks, key: H.word("key", list.at(-1)) };
  }

  // Zooms to the operations, with a margin.
  function focusOn(list) {
    if (!list.length) return;
    const from = Math.min(...list.map((i) => H.call[i])), to = Math.max(...list.map((i) => H.end[i])), room = Math.max((to - from) * 0.4, 3000);
    operations.reveal(list[list.length - 1]);
    pick(list);
    axis.show(from - room, to + room);
  }

  // Scrolls the timeline into view.
  function scrollToTimeline() {
    if (!Workspace.isTiled()) $("history").scrollIntoView();
    scrollToChosen();
  }

  // The timeline may be taller than the window, so this scrolls the chosen operation into view.
  function scrollToChosen() {
    if (!chosen.length) return;
    const row = timeline.canvas.getBoundingClientRect().top + timeline.topOf(operations) + operations.reveal(chosen[0]);
    const [scroller, top] = Workspace.isTiled() ? [$("history"), $("history").offsetTop + 30] : [window, 100];
    const below = row + $("chosen").offsetHeight + 20 - innerHeight, above = row - top;
    if (below > 0) scroller.scrollBy(0, below); else if (above < 0) scroller.scrollBy(0, above);
  }

  function search() {
    const query = $("search").value.trim(), { fits, problem } = parse(query);
    $("search").ariaInvalid = problem ? "true" : null;
    $("search-notes").replaceChildren(...(problem ? [element("span", { className: "error", textContent: problem })] : []), ...(fits ? otherMatches(query) : []));
    matches = fits ? [] : null; matchIndex = -1;
    const flags = fits && new Uint8Array(H.count);
    if (fits) for (let i = 0; i < H.count; i++) if (fits(i)) { matches.push(i); flags[i] = 1; }
    operations.match(flags);
    timeline.redraw();
    report();
    addressSoon();
  }

  // Returns buttons that lead to the log lines and the other parts of the page that contain the query's words.
  function otherMatches(query) {
    const lines = logs?.matching(query).length, places = Search.inPage(query);
    const button = (number, one, many, onclick) => number ? [element("button", { type: "button", textContent: `${number.toLocaleString("en")} ${number > 1 ? many : one}`, onclick })] : [];
    let next = 0;
    const visit = () => {
      document.querySelector(".visited")?.classList.remove("visited");
      const place = places[next++ % places.length];
      place.classList.add("visited");
      Raftstorm.reveal(place);
    };
    const buttons = [...button(lines, "log line", "log lines", () => logs.filterBy(query)), ...button(places.length, "other place on this page", "other places on this page", visit)];
    return buttons.length ? [element("span", { className: "soft", textContent: "Also in" }), ...buttons] : [];
  }

  function report() {
    const total = matches?.length.toLocaleString("en");
    $("matches").textContent = !matches ? "" : matchIndex < 0 ? `${total} found` : `${(matchIndex + 1).toLocaleString("en")} of ${total}`;
    table();
  }

  // Moves to the next match, or to the next anomalous operation if there is no query. The view
  // keeps its width, unless it shows nearly everything.
  function step(by) {
    const list = matches ?? H.anomalous;
    if (!list.length) return;
    matchIndex = matchIndex < 0 ? (by > 0 ? 0 : list.length - 1) : (matchIndex + by + list.length) % list.length;
    goTo(list[matchIndex]);
    scrollToChosen();
    if (matches) report();
  }

  function goTo(i) {
    const span = Math.min(axis.to - axis.from, Math.max(axis.end / 20, 20000), data.overview ? 5e6 : Infinity), middle = (H.call[i] + H.end[i]) / 2;
    operations.reveal(i);
    pick([i]);
    axis.show(middle - span / 2, middle + span / 2);
  }

  function table() {
    if (!$("match-details").open) return;
    const list = matches ?? [], first = Math.max(0, Math.floor(Math.max(matchIndex, 0) / PAGE) * PAGE), shown = list.slice(first, first + PAGE);
    const head = ["", "operation", "key", "process", "node", "invoked", "took", "outcome", "error"].map((name) => element("th", { textContent: name, scope: "col" }));
    const body = shown.map((i, k) => {
      const button = element("button", { type: "button", textContent: "show", ariaLabel: `Show event ${H.index[i]}`, onclick: () => { matchIndex = first + k; goTo(i); report(); } });
      const cells = [H.label(i), H.word("key", i), data.process[i], H.word("node", i), seconds(H.call[i]), H.took[i] < 0 ? "" : duration(H.took[i]), H.outcomeText(i), H.word("error", i)];
      return element("tr", {}, element("td", {}, button), ...cells.map((cell) => element("td", { textContent: `${cell}` })));
    });
    const note = element("p", { className: "soft", textContent: list.length ? `${first + 1} to ${first + shown.length} of ${list.length.toLocaleString("en")}` : "No matches. Type a query in the search box." });
    $("match-table").replaceChildren(note, element("table", {}, element("thead", {}, element("tr", {}, ...head)), element("tbody", {}, ...body)));
  }

  // Keeps the URL fragment and the view in sync, in both directions.
  let waiting = 0, ready = false;
  function addressSoon() { if (!ready) return; clearTimeout(waiting); waiting = setTimeout(writeAddress, 300); }
  function writeAddress() {
    clearTimeout(waiting);
    Address.write({
      t: axis.isAll() ? "" : Address.time(axis), op: chosen.length ? chosen.slice(0, 20).map((i) => H.index[i]).join(",") : "",
      q: $("search").value.trim(), rows: $("rows").value === "process" ? "" : $("rows").value, log: logs?.reference(),
    });
  }

  const byIndexes = (text) => (text ?? "").split(",").filter(Boolean).map(Number).map(H.byIndex).filter((i) => i >= 0);

  function follow() {
    const { t, op, q, rows, log } = Address.read();
    if (!t && !op && !q && !rows && !log) return;
    if (rows && [...$("rows").options].some((option) => option.value === rows)) { $("rows").value = rows; operations.by(rows); }
    if (q !== undefined) { $("search").value = q; search(); }
    const list = byIndexes(op);
    if (t) { if (list.length) operations.reveal(list[0]); pick(list); if (!list.length && !log) setMoment((t[0] + t[1]) / 2); axis.show(...t); } else if (list.length) focusOn(list); else if (matches?.length) step(1);
    const line = log && logs ? logs.find(log) : -1;
    if (line >= 0) logs.selectLine(line);
    scrollToTimeline();
  }

  let typing = 0;
  $("search").addEventListener("input", () => {
    matchIndex = -1;  // otherwise an Enter before the timer would step through the previous query's matches
    clearTimeout(typing);
    typing = setTimeout(search, H.count > 20000 ? 150 : 50);
  });
  $("search").addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    clearTimeout(typing);
    if (matchIndex < 0) search();
    step(event.shiftKey ? -1 : 1);
  });
  $("next").addEventListener("click", () => step(1));
  $("previous").addEventListener("click", () => step(-1));
  $("zoom-in").addEventListener("click", () => axis.zoom(0.5));
  $("zoom-out").addEventListener("click", () => axis.zoom(2));
  $("zoom-all").addEventListener("click", axis.all);
  $("rows").addEventListener("change", (event) => { operations.by(event.target.value); timeline.redraw(); addressSoon(); });
  $("match-details").addEventListener("toggle", table);
  $("link").addEventListener("click", () => { writeAddress(); Raftstorm.copy(location.href, $("link")); });

  // Handles links from anomalies, causes and faults to the timeline.
  document.addEventListener("click", (event) => {
    const jump = event.target.closest("[data-jump]"), span = event.target.closest("[data-span]");
    if ((!jump && !span) || !getSelection().isCollapsed) return;  // the reader may be copying text
    event.preventDefault();
    if (jump) focusOn(byIndexes(jump.dataset.jump));
    else chooseSpan(...span.dataset.span.split(",").map(Number), span.cells?.[1].textContent);
    scrollToTimeline();
    timeline.canvas.focus({ preventScroll: true });
  });

  // Until something is selected, everything shows the first anomaly.
  const firstAnomaly = byIndexes($("history").dataset.anomaly).slice(0, 20);
  const firstMoment = $("history").dataset.moment ? +$("history").dataset.moment : null;
  if (firstAnomaly.length) logs?.select(selection(firstAnomaly));
  else if (firstMoment !== null) logs?.select({ from: firstMoment, to: firstMoment, marks: [{ time: firstMoment, text: "the violation showed" }] });
  setMoment(firstMoment, firstAnomaly.slice(-1));
  follow();
  addEventListener("hashchange", follow);
  axis.onChange(addressSoon);
  ready = true;
  requestAnimationFrame(() => setTimeout(() => performance.mark("drawn")));  // once the first frame is there
  return { axis, timeline, history: H, moment: () => moment };
})();
