// The timeline of a run in progress, built from its status and fault events with the same tracks as a report.
"use strict";
function LiveTimeline(frame) {
  const us = (at_s) => at_s * 1e6, MINUTE = us(60), KEPT = 60 * MINUTE;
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

  // Extends a node's role up to this status.
  function remember({ name, role, term }, row, at) {
    const last = nodes.get(name);
    if (last) last[2] = at;
    if (role === null) nodes.delete(name);
    else if (!last || last[3] !== role || last[4] !== term) {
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

  function rewind(at) {
    for (const second of seconds.keys()) if (us(second + 1) > at) seconds.delete(second);
    for (const [id, fault] of faults) if (fault.from >= at) faults.delete(id); else fault.to = Math.min(fault.to, at);
    roles = roles.filter((span) => span[1] < at);
    for (const span of roles) span[2] = Math.min(span[2], at);
    nodes.clear();
  }

  function putFault({ fault, kind, effects = [], text }, from, to) {
    faults.set(fault, { from, to, names: [text, kind], tone: tone({ kind, effects: effects.join() }) });
  }

  function addStatus(now) {
    const at = us(now.at_s);
    if (at < latest) rewind(at);
    latest = at;
    for (const one of now.seconds) seconds.set(Math.floor(one.at_s), one);
    for (const fault of now.faults) putFault(fault, us(fault.since_s), at);
    now.nodes.forEach((node, row) => remember(node, row, at));
  }

  // A short fault may begin and end between two statuses.
  function addFault(event) {
    const at = us(event.at_s);
    if (faults.has(event.fault)) faults.get(event.fault).to = at;
    else if (event.action === "begin" && event.outcome !== "fail") putFault(event, at, at);
  }

  return {
    clear() { rewind(latest = 0); },
    // `now` is the status of docs/internals/control-protocol.md, and `earlier` has the events that precede it.
    update(now, earlier = []) {
      const at = us(now.at_s);
      for (const event of earlier) (event.event === "fault" ? addFault : addStatus)(event);
      addStatus(now);
      forget(at - KEPT);
      timeline.replace(tracks(now.nodes.map((node) => node.name)));
      axis.grow(at, Math.max(0, at - KEPT));
    },
  };
}
