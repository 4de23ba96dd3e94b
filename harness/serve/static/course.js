// The timeline of a run that is going on: what its door tells from second to second, in the tracks that reports have.
"use strict";
function Course(frame) {
  const us = (at_s) => at_s * 1e6, HEARD_OF = us(3), MINUTE = us(60);
  const KINDS = ["partition", "kill", "pause", "clock"];  // they have the colours that they have in reports
  const axis = TimeAxis(0, MINUTE, 1e6);
  let latest = 0, seconds = new Map(), faults = new Map(), roles = [], nodes = new Map();
  const timeline = Timeline(frame, axis, [], {
    label: "The run so far. Arrow keys move, plus and minus zoom, Home shows all.", spans: () => [...faults.values()],
  });

  function tone(kind) {
    const others = [...new Set([...faults.values()].map((fault) => fault.kind))].filter((other) => !KINDS.includes(other));
    return `kind-${KINDS.includes(kind) ? KINDS.indexOf(kind) : 4 + Math.max(others.indexOf(kind), 0) % 4}`;
  }

  // What a node is lasts from one answer to the next. Whoever looked elsewhere meanwhile has not heard of it.
  function remember({ name, role, term }, place, at) {
    const last = nodes.get(name), heard = last && at - last[2] < HEARD_OF;
    if (heard) last[2] = at;
    if (role === null) nodes.delete(name);
    else if (!heard || last[3] !== role || last[4] !== term) {
      const span = [place, at, at, role, term];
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
      Tracks.curves("ops/s", [line("served", "valid", (one) => one.ok), line("not served", "invalid", (one) => one.failed)], (value) => `${value}`),
      Tracks.curves("latency", [line("half within", "p50", (one) => one.p50_ms), line("99 of 100 within", "p99", (one) => one.p99_ms)], (ms) => Raftstorm.duration(ms * 1000)),
    ];
  }

  return {
    // `now`: the status of docs/reference/control-protocol.md.
    goOn(now) {
      const at = us(now.at_s);
      if (at < latest) { seconds = new Map(); faults = new Map(); roles = []; nodes = new Map(); }  // somebody went back
      latest = at;
      for (const one of now.seconds) seconds.set(Math.floor(one.at_s), one);
      for (const { fault, kind, text, since_s } of now.faults) faults.set(fault, { kind, from: us(since_s), to: at, names: [text, kind] });
      for (const fault of faults.values()) fault.tone = tone(fault.kind);
      now.nodes.forEach((node, place) => remember(node, place, at));
      timeline.replace(tracks(now.nodes.map((node) => node.name)));
      axis.grow(at);
    },
  };
}
