"use strict";
// The report's tabs, and the highlighting of whatever the panels show about the selected moment.
const Workspace = (() => {
  const tabs = [...document.querySelectorAll("nav a")], panels = [...document.querySelectorAll(".panel")];

  function showPanel(panel) {
    for (const each of panels) each.classList.toggle("current", each === panel);
    for (const tab of tabs) tab.ariaCurrent = tab.hash === `#${panel.id}` ? "true" : null;
    document.getElementById("panels").scrollTop = 0;
    dispatchEvent(new Event("resize"));  // a diagram that was hidden has not had a width
  }

  // `isSelected` takes the event index of an operation. A step lasts from its own time until that of the next.
  function highlight(time, isSelected) {
    for (const item of document.querySelectorAll("[data-jump]:not(a)")) item.classList.toggle("selected", isSelected(+item.dataset.jump));
    for (const step of document.querySelectorAll("[data-until]")) {
      const isCurrent = time !== null && parseFloat(step.dataset.span) <= time && time < +step.dataset.until;
      step.classList.toggle("selected", isCurrent);
      if (isCurrent) step.closest("details").open = step.closest(".family").open = true;
    }
  }

  function scrollToSelected() {
    if (isTiled()) document.querySelector(".panel.current tr.selected")?.scrollIntoView({ block: "nearest" });
  }

  const isTiled = () => getComputedStyle(document.querySelector("main")).display === "grid";

  document.documentElement.classList.add("workspace");
  document.addEventListener("reveal", ({ target }) => { if (target.closest(".panel")) showPanel(target.closest(".panel")); });
  showPanel(panels[0]);
  // The page itself does not scroll, so its keys go to the panel.
  document.addEventListener("keydown", ({ key, target }) => {
    if (key.startsWith("Page") && target === document.body) document.getElementById("panels").focus({ preventScroll: true });
  });
  return { highlight, scrollToSelected, isTiled };
})();
