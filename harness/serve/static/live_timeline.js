// The timeline of a run in progress, built from its status events with the same tracks as a report.
"use strict";
function LiveTimeline(frame) {
  const us = (at_s) => at_s * 1e6, MAX_GAP = us(3), MINUTE = us(60), KEPT = 60 * MINUTE;
  const COLOURED = ["cuts-links", "stops-process", "pauses-process", "skews-clock"];  // same colours as in reports
  const axis = TimeAxis(0, MINUTE, 1e6), otherKinds = [];
  let latest = 0, seconds = new Map(), faults = new Map(), roles = [], nodes = new Map();
  const timeline = Timeline(frame, axis, [], {
    label: "The last hour of the run. Arrow keys move, plus and minus zoom, Home shows all.", spans: () => [...faults.values()],
  });

  function tone({ kind, effects }) {
    if (COLOURED.includes(effects)) return `kind-${COLOURED.indexOf(effects)}`;
    if (!otherKinds.includes(kind)) otherKinds.push(kind);
    return `kind-${4 + otherKinds.indexOf(kind) % 4}`;
  }

  // Every update redraws all that is kept.
  function forget(before) {
    for (const second of seconds.keys()) if (us(second) < before) seconds.delete(second);
    for (const [id, fault] of faults) if (fault.to < before) faults.delete(id);
    roles = roles.filter((span) => span[2] >= before);
  }

  // Extends a node's role up to this status, unless events were missed while the tab was hidden.
  function remember({ name, role, term }, row, at) {
    const last = nodes.get(name), contiguous = last && at - last[2] < MAX_GAP;
    if (contiguous) last[2] = at;
    if (role === null) nodes.delete(name);
    else if (!contiguous || last[3] !== role || last[4] !== term) {
      const span = [row, at, at, role, term];
      roles.push(span);
      nodes.set(name, span);
    }
  }

  function tracks(names) {
    const all = [...seconds.values()], times = [...all.map((one) => us(one.at_s)), us((all.at(-1)?.at_s ?? 0) + 1)];
    const line = (name, tone, of) => ({ name, tone, times, values: [...all.map(of), null] });
    return [
      Tracks.spans("faults", [...faults.values()]),
      Tracks.nodes(names, roles),
      Tracks.curves("ops/s", [line("ok", "valid", (one) => one.ok), line("failed", "invalid", (one) => one.failed)], (value) => `${value}`),
      Tracks.curves("latency", [line("p50", "p50", (one) => one.p50_ms), line("p99", "p99", (one) => one.p99_ms)], (ms) => Raftstorm.duration(ms * 1000)),
    ];
  }

  return {
    // `now`: the status of docs/reference/control-protocol.md.
    update(now) {
      const at = us(now.at_s);
      if (at < latest) { seconds = new Map(); faults = new Map(); roles = []; nodes = new Map(); }  // the simulation was rewound
      latest = at;
      for (const one of now.seconds) seconds.set(Math.floor(one.at_s), one);
      for (const { fault, kind, effects = [], text, since_s } of now.faults) {
        faults.set(fault, { kind, effects: effects.join(), from: us(since_s), to: at, names: [text, kind] });
      }
      for (const fault of faults.values()) fault.tone = tone(fault);
      now.nodes.forEach((node, row) => remember(node, row, at));
      forget(at - KEPT);
      timeline.replace(tracks(now.nodes.map((node) => node.name)));
      axis.grow(at, Math.max(0, at - KEPT));
    },
  };
}
