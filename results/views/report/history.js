"use strict";
// Decodes a history into typed arrays, and provides its statistics and row layout.
// Times are microseconds since the run began; operations are numbered from 0 by invocation. See history_columns.py for the encoding.
function RunHistory(data) {
  const count = data.count, OK = 0;
  const TONES = ["read", "write", "cas", "txn", "other", "fail", "info"];  // colours, by kind or outcome

  const OUTCOMES = { ok: "ok", fail: "failed: certainly did not happen", info: "indeterminate: may have happened", open: "indeterminate: no completion was recorded" };

  function summed(differences) {
    const values = new Float64Array(count);
    for (let i = 0, sum = 0; i < count; i++) values[i] = (sum += differences[i]);
    return values;
  }

  const call = summed(data.call), index = summed(data.index), took = Float64Array.from(data.took), outcome = Uint8Array.from(data.outcome);
  const end = call.map((time, i) => time + Math.max(took[i], 0));
  const anomalyOf = new Map(data.anomalies);  // event index -> number of its anomaly
  const word = (name, i) => data[name][i] < 0 ? "" : data.words[name][data[name][i]];

  const anomalyNumber = (i) => anomalyOf.get(index[i]) ?? anomalyOf.get(index[i] + data.completed[i]);
  const isAnomalous = new Uint8Array(count), anomalous = [];
  if (anomalyOf.size) for (let i = 0; i < count; i++) {
    if (anomalyNumber(i) === undefined) continue;
    isAnomalous[i] = 1;
    anomalous.push(i);
  }

  const kindOf = (f, known) => known === OK ? (TONES.slice(0, 4).includes(f) ? TONES.indexOf(f) : 4) : known === 1 ? 5 : 6;
  const kinds = outcome.map((known, i) => kindOf(word("f", i), known));

  // Of a long history, only some periods have their operations. The overview sums up all of them (excerpt.py).
  const overview = data.overview, isComplete = ({ from, to }) => !overview || overview.periods.some(([begin, stop]) => begin <= from && Math.min(to, call.at(-1)) <= stop);

  // Latencies are bucketed logarithmically, 40 buckets per decade, which makes quantiles cheap.
  const STEPS = 40, LEVELS = 9 * STEPS;
  const levels = Uint16Array.from(took, (time) => Math.min(Math.max(Math.floor(Math.log10(Math.max(time, 1)) * STEPS), 0), LEVELS - 1));
  const decades = (() => {
    let low = LEVELS, high = 0;
    for (let i = 0; i < count; i++) if (outcome[i] === OK) { low = Math.min(low, levels[i]); high = Math.max(high, levels[i]); }
    for (const [, level] of overview?.levels ?? []) { low = Math.min(low, level); high = Math.max(high, level); }
    return low > high ? [3, 6] : [Math.floor(low / STEPS), Math.ceil((high + 1) / STEPS)];
  })();

  // Counts completed operations by kind and latency in each time bucket. Buckets are aligned to multiples of their
  // length, so that they do not change while the view is panned.
  function measured({ from, to }, step) {
    const complete = isComplete({ from, to });
    if (!complete) step = Math.ceil(step / overview.step) * overview.step;
    const first = Math.floor(from / step), size = Math.ceil(to / step) - first + 1;
    const counts = new Uint32Array(size * TONES.length), taken = new Uint32Array(size * LEVELS), good = new Uint32Array(size), all = new Uint32Array(size);
    const bucket = (time) => Math.floor(time / step) - first;
    const addKind = (k, kind, number) => { if (k >= 0 && k < size) { all[k] += number; counts[k * TONES.length + kind] += number; } };
    const addLevel = (k, level, number) => { if (k >= 0 && k < size) { good[k] += number; taken[k * LEVELS + level] += number; } };
    if (complete) for (let i = 0; i < count; i++) {
      addKind(bucket(end[i]), kinds[i], 1);
      if (outcome[i] === OK) addLevel(bucket(end[i]), levels[i], 1);
    } else {
      for (const [at, f, known, number] of overview.counts) addKind(bucket(at * overview.step), kindOf(f, known), number);
      for (const [at, level, number] of overview.levels) addLevel(bucket(at * overview.step), Math.min(level, LEVELS - 1), number);
    }
    return {
      size, step, most: all.reduce((most, number) => Math.max(most, number), 0),
      place: (time) => Math.min(Math.max(Math.floor(time / step) - first, 0), size - 1),
      span: (k) => [(first + k) * step, (first + k + 1) * step],
      count: (k, kind) => counts[k * TONES.length + kind],
      ok: (k) => good[k],
      quantile(k, share) {
        if (!good[k]) return null;
        let left = Math.ceil(good[k] * share), level = k * LEVELS;
        while ((left -= taken[level]) > 0) level++;
        return 10 ** ((level - k * LEVELS + 0.5) / STEPS);
      },
    };
  }

  // Returns the operations that completed in an interval, or null if there are more than `most` or some are missing.
  function completedIn({ from, to }, most) {
    if (!isComplete({ from, to })) return null;
    const found = [];
    for (let i = 0; i < count; i++) {
      if (end[i] < from || end[i] > to || took[i] < 0) continue;
      if (found.length === most) return null;
      found.push(i);
    }
    return found;
  }

  // Row packing: operations (or whole process lifetimes) go to the first lane that is free when they begin.
  function pack(begins, ends, order) {
    const lanes = [], lane = new Map();
    for (const item of order) {
      let place = lanes.findIndex((limit) => limit <= begins(item));
      if (place < 0) place = lanes.length;
      lanes[place] = ends(item);
      lane.set(item, place);
    }
    return { lane, size: lanes.length };
  }

  // One row for each client: a process that was retired hands its row to the one that took over.
  function processRows() {
    const lives = new Map();
    for (let i = 0; i < count; i++) {
      const life = lives.get(data.process[i]);
      if (life) life.end = Math.max(life.end, end[i]);
      else lives.set(data.process[i], { process: data.process[i], begin: call[i], end: end[i] });
    }
    const order = [...lives.values()].sort((a, b) => a.begin - b.begin || a.process - b.process);
    const { lane, size } = pack((life) => life.begin, (life) => life.end, order);
    const rows = Array.from({ length: size }, () => ({ names: [], operations: [] }));
    order.forEach((life) => { life.row = rows[lane.get(life)]; life.row.names.push(life.process); });
    for (let i = 0; i < count; i++) lives.get(data.process[i]).row.operations.push(i);
    return rows.map(({ names, operations }) => ({
      label: names.length > 1 ? `p${names[0]} … p${names[names.length - 1]}` : `p${names[0]}`, operations,
    }));
  }

  function groupedRows(name) {
    const groups = new Map();
    for (let i = 0; i < count; i++) {
      const group = word(name, i) || "–";
      if (!groups.has(group)) groups.set(group, []);
      groups.get(group).push(i);
    }
    const names = [...groups.keys()].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
    return names.flatMap((group) => {
      const { lane, size } = pack((i) => call[i], (i) => end[i], groups.get(group));
      const rows = Array.from({ length: size }, (_, place) => ({ label: place ? "" : group, operations: [] }));
      for (const i of groups.get(group)) rows[lane.get(i)].operations.push(i);
      return rows;
    });
  }

  function rowsBy(name) {
    const rows = name === "process" ? processRows() : groupedRows(name);
    rows.forEach((row) => { row.operations = Int32Array.from(row.operations); });
    return rows;
  }

  const outcomeText = (i) => OUTCOMES[data.outcomes[outcome[i]]].split(":")[0];

  function label(i) {
    const unknown = outcome[i] >= 2 ? " ?" : outcome[i] === 1 ? " failed" : "";
    return `${word("f", i)} ${data.value[i]}${unknown}`.replace(/ +/g, " ").trim();
  }

  // Returns the [name, text] pairs of an operation's details.
  function describe(i) {
    const done = data.completed[i] >= 0;
    return [
      ["operation", label(i)], ["key", word("key", i)], ["process", data.process[i]], ["node", word("node", i)],
      ["invoked", Raftstorm.seconds(call[i])],
      ["completed", done ? `${Raftstorm.seconds(end[i])} (${Raftstorm.duration(data.took[i])})` : "never"],
      ["outcome", OUTCOMES[data.outcomes[data.outcome[i]]]],
      ["error", word("error", i)], ["read mode", word("read", i)],
      ["log index", data.log[i] < 0 ? "" : data.log[i]], ["client had seen log index", data.min[i] < 0 ? "" : data.min[i]],
      ["session", word("session", i)], ["events", done ? `${index[i]}, ${index[i] + data.completed[i]}` : `${index[i]}`],
      ["anomaly", isAnomalous[i] ? `${anomalyNumber(i)}: ${data.kinds[anomalyNumber(i) - 1]}` : ""],
    ].filter(([, text]) => text !== "");
  }

  // Returns the lines of an operation's tooltip.
  function tooltip(i) {
    const fields = Object.fromEntries(describe(i));
    const who = `process ${fields.process}${fields.node ? ` on ${fields.node}` : ""}${fields["log index"] !== undefined ? `, log index ${fields["log index"]}` : ""}`;
    return [
      [fields.key, fields.operation].filter(Boolean).join("  "), `${fields.invoked} → ${fields.completed}`, who, `${fields.outcome}${fields.error ? `: ${fields.error}` : ""}`,
      ...(fields.anomaly ? [`part of anomaly ${fields.anomaly}`] : []),
    ];
  }

  // Counts the sorted values that are below a limit.
  function below(values, limit) {
    let low = 0, high = values.length;
    while (low < high) { const middle = (low + high) >> 1; if (values[middle] < limit) low = middle + 1; else high = middle; }
    return low;
  }

  return {
    data, count, call, end, took, outcome, index, decades, TONES, OUTCOMES, anomalyNumber, tone: (i) => TONES[kinds[i]], measured, completedIn,
    between: (from, to) => below(call, to) - below(call, from), rowsBy, label, outcomeText, describe, tooltip, word, anomalous, isAnomalous,
    // Finds an operation by the event index of its invocation or completion. Returns -1 if there is none.
    byIndex(wanted) {
      for (let i = below(index, wanted + 1) - 1; i >= 0; i--) if (index[i] === wanted || index[i] + data.completed[i] === wanted) return i;
      return -1;
    },
  };
}
