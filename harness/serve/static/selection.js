// The runs selected for comparison. The selection persists across searches and pages.
"use strict";
(() => {
  const bar = document.getElementById("picked"), found = document.getElementById("found");
  if (!bar) return;  // there are no runs
  const KEY = "raftstorm-picked", MAX_RUNS = 2;
  let picked = [];

  function restore() {
    try { return JSON.parse(sessionStorage.getItem(KEY)) ?? []; } catch { return picked; }
  }

  // Selecting a third run replaces the first.
  function pick(run, on) {
    picked = [...picked.filter((other) => other !== run), ...(on ? [run] : [])].slice(-MAX_RUNS);
    try { sessionStorage.setItem(KEY, JSON.stringify(picked)); } catch { /* the selection then lasts for this page only */ }
    show();
  }

  function listItem(run) {
    const line = document.createElement("li"), field = document.createElement("input"), remove = document.createElement("button");
    Object.assign(field, { type: "hidden", name: "run", value: run });
    Object.assign(remove, { type: "button", textContent: "×", ariaLabel: `Do not compare ${run}` });
    remove.addEventListener("click", () => pick(run, false));
    line.append(run, field, remove);
    return line;
  }

  function show() {
    document.querySelectorAll(".pick input").forEach((box) => { box.checked = picked.includes(box.value); });
    bar.querySelector("ul").replaceChildren(...picked.map(listItem));
    bar.querySelector("#compare").disabled = picked.length < MAX_RUNS;
    bar.hidden = picked.length === 0;
  }

  document.addEventListener("change", (event) => {
    if (event.target.matches(".pick input")) pick(event.target.value, event.target.checked);
  });
  if (found) new MutationObserver(show).observe(found, { childList: true, subtree: true });
  addEventListener("pageshow", () => { picked = restore(); show(); });  // also after Back
})();
