"use strict";
// The report's general controls: the theme, copy buttons, and links into tabs and collapsed sections.
(() => {
  const root = document.documentElement;

  // A page opened from a file may be denied storage.
  function remembered(value) {
    try {
      if (value) localStorage.setItem("raftstorm-theme", value);
      return localStorage.getItem("raftstorm-theme");
    } catch { return null; }
  }

  function switchTheme() {
    const dark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    root.dataset.theme = dark ? "light" : "dark";
    remembered(root.dataset.theme);
    Raftstorm.themeChanged();
  }

  function openAll(button) {
    const all = [...document.querySelectorAll(`${button.dataset.open} .fault-details`)], open = !all.every((details) => details.open);
    all.forEach((details) => { details.open = open; });
    button.textContent = open ? "Close all evidence" : "Open all evidence";
  }

  function follow(hash) {
    const target = /^#[\w-]+$/.test(hash) ? document.getElementById(hash.slice(1)) : null;
    if (target?.matches("details")) target.open = true;
    if (target) Raftstorm.reveal(target);
    if (target?.matches(".panel")) requestAnimationFrame(Workspace.scrollToSelected);
  }

  if (["light", "dark"].includes(remembered())) { root.dataset.theme = remembered(); Raftstorm.themeChanged(); }
  document.getElementById("theme").addEventListener("click", switchTheme);
  document.addEventListener("click", (event) => {
    const copier = event.target.closest("[data-copy]"), opener = event.target.closest("[data-open]");
    if (copier) Raftstorm.copy(document.getElementById(copier.dataset.copy).textContent, copier);
    if (opener) openAll(opener);
    if (!event.defaultPrevented) follow(event.target.closest("a[href^='#']")?.hash);  // the address may not change
  });
  addEventListener("hashchange", () => follow(location.hash));
  follow(location.hash);
})();
