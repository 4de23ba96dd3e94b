// Draws two runs on one time axis. The second is shifted so that a fault they share starts at the same position.
"use strict";
(async () => {
  const byId = (id) => document.getElementById(id), { duration, seconds } = Raftstorm;
  const buttons = [...document.querySelectorAll("[data-began]")], TONES = ["write", "kind-0"];

  const request = () => fetch(`compare/courses${location.search}`);
  const response = await request().catch(request).catch(() => null);
  if (!response?.ok) return;
  const runs = await response.json();
  if (runs.some((run) => !run.end)) return;  // nothing was recorded
  byId("over-time").hidden = false;
  const axis = TimeAxis(0, Math.max(...runs.map((run) => run.end)));
  const timeline = Timeline(byId("timeline"), axis, [], { label: "Both runs over time. Arrow keys move, plus and minus zoom, Home shows all." });

  // Latencies use a logarithmic scale.
  const ms = (value) => duration(10 ** value * 1000), logs = (values) => values.map((value) => value && Math.log10(value));

  function tracks(late) {
    const [one, other] = runs.map((run, k) => moved(run, k ? late : 0)), both = [one, other];
    const lines = (of) => both.map((run, k) => ({ name: `run ${k + 1}`, tone: TONES[k], times: run.times, values: of(run) }));
    return [
      ...both.map((run, k) => Tracks.spans(`faults ${k + 1}`, run.faults)),
      ...both.map((run, k) => Tracks.spans(`leader ${k + 1}`, run.leaders)),
      Tracks.curves("ok/s", lines((run) => run.rate), (value) => `${Math.round(value)}`),
      Tracks.curves("p50", lines((run) => logs(run.p50)), ms),
      Tracks.curves("p99", lines((run) => logs(run.p99)), ms),
    ];
  }

  function moved(run, late) {
    const later = (span) => ({ ...span, from: span.from + late, to: span.to + late });
    const when = (span) => `${seconds(span.from, 3)} to ${seconds(span.to, 3)}`;
    return {
      ...run, times: run.times.map((time) => time + late),
      faults: run.faults.map((fault) => ({
        ...later(fault), sure: fault.sure.map((time) => time + late), tone: `kind-${fault.colour}`, names: [fault.name, fault.brief, fault.label], lines: [fault.name, when(fault)],
      })),
      leaders: run.leaders.map((span) => ({
        ...later(span), tone: "valid", names: [`${span.node} leads term ${span.term}`, span.node], lines: [`${span.node} leads term ${span.term}`, when(span)],
      })),
    };
  }

  function align(late, text) {
    axis.begin = Math.min(0, late);
    axis.end = Math.max(runs[0].end, runs[1].end + late);
    timeline.replace(tracks(late));
    byId("aligned").textContent = text;
  }

  function alignAt(button) {
    const [one, other] = button.dataset.began.split(" ").map((began) => began * 1e6), late = one - other;
    const moves = Math.abs(late) < 1000 ? "" : ` Run 2 is drawn ${duration(Math.abs(late))} ${late > 0 ? "later" : "earlier"}.`;
    align(late, `Aligned at ${button.closest("tr").querySelector("th").textContent}.${moves}`);
    return one;
  }

  for (const button of buttons) {
    button.hidden = false;
    button.addEventListener("click", () => {
      const at = alignAt(button), around = Math.min((axis.end - axis.begin) / 2, 5e6);
      axis.show(at - around / 2, at + around);
      byId("over-time").scrollIntoView({ block: "center" });
    });
  }
  const fromBegin = () => { align(0, "Aligned at the start."); axis.all(); };
  byId("from-begin").addEventListener("click", fromBegin);
  if (buttons.length) alignAt(buttons[0]); else fromBegin();
  axis.all();
})();
