// Shows the events of a run in progress, and links to its report when it ends.
"use strict";
(() => {
  const byId = (id) => document.getElementById(id);
  const MAX_LINES = 300;
  let phase = "", source = null, over = false, timeline = null, undrawn = [];

  function element(name, text, kind) {
    const created = document.createElement(name);
    created.textContent = text ?? "";
    if (kind) created.className = kind;
    return created;
  }

  const seconds = (value) => (value == null ? "" : `${value.toFixed(1)} s`);

  function leadership(now) {
    if (now.leaderless) return "";
    const groups = Object.values(now.groups ?? {});
    if (groups.length) return `${groups.filter((group) => group.leaders.length).length} of ${groups.length} groups have a leader`;
    const claims = now.nodes.filter((node) => node.role === "leader"), term = Math.max(...claims.map((node) => node.term));
    const names = now.leaders ?? claims.filter((node) => node.term === term).map((node) => node.name);
    if (names.length > 1) return `${names.length} nodes lead: ${names.join(", ")}`;
    return names.length ? `${names[0]} leads${term ? ` term ${term}` : ""}` : "no leader";
  }

  function status(now) {
    if (!now) return;
    byId("running").hidden = false;
    const last = now.seconds.at(-1);
    byId("now").textContent = [
      `${phase}, ${seconds(now.at_s)}`,
      last ? `${last.ok + last.failed} ops/s` : "",
      `${now.ok.toLocaleString("en")} ok, ${now.not_ok.toLocaleString("en")} not ok, ${now.waiting} waiting`,
      leadership(now),
    ].filter(Boolean).join(" · ");
    byId("nodes").replaceChildren(...now.nodes.map(node));
    const faults = now.faults.map((fault) => element("li", `${fault.text}${fault.until_s == null ? "" : `, until ${seconds(fault.until_s)}`}`));
    byId("faults").replaceChildren(...(faults.length ? faults : [element("li", "none", "soft")]));
    timeline ??= LiveTimeline(byId("timeline"));  // the page has a width now
    timeline.update(now, undrawn.splice(0));
  }

  function node(state) {
    const row = element("tr"), away = state.offset_s ? `${state.offset_s > 0 ? "+" : ""}${state.offset_s.toFixed(3)} s` : "";
    row.append(
      element("td", state.name), element("td", state.role ?? "no response", state.role ?? "down"),
      ...[state.term, state.commit, state.applied, away].map((value) => element("td", value || "")),
    );
    return row;
  }

  function logEvent(event) {
    const line = element("li", "", event.event);
    line.append(element("time", seconds(event.at_s)), element("bdi", event.text));
    byId("events").prepend(line);
    while (byId("events").children.length > MAX_LINES) byId("events").lastChild.remove();
  }

  function handleEvent(event) {
    if (event.event === "status") return status(event.status);
    if (event.event === "timeline") { timeline?.clear(); undrawn = event.events; }
    if (event.event === "fault") undrawn.push(event);
    if (event.event === "phase") { phase = event.text; byId("now").textContent = phase; }
    if (event.event === "gone") return end(event.text);
    if (event.text) logEvent(event);
    if (event.event === "end") end("The run has been checked.");
  }

  function end(why) {
    over = true;
    source.close();
    byId("now").textContent = why;
    const link = element("a", "Open the report");
    link.href = "./";
    byId("after").replaceChildren(link);
  }

  // Disconnects while the tab is hidden, so that a forgotten tab does not keep a live run going.
  function watch() {
    source?.close();
    if (over || document.hidden) return;
    source = new EventSource("events");
    source.onopen = () => byId("events").replaceChildren();  // every connection replays past events
    source.onmessage = (message) => handleEvent(JSON.parse(message.data));
  }

  document.addEventListener("visibilitychange", watch);
  watch();
})();
