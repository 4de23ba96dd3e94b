// Keeps a list up to date, without disturbing what the user has typed or scrolled to.
"use strict";
(() => {
  const INTERVAL_MS = 3000;
  const regions = (page) => [...page.querySelectorAll(`#catching-up, ${page.getElementById("filters") ? "#found, #filters select" : "main"}`)];
  const shown = regions(document).map((region) => region.innerHTML);

  async function refresh() {
    const address = location.href, response = await fetch(address);
    const fresh = regions(new DOMParser().parseFromString(await response.text(), "text/html"));
    if (!response.ok || address !== location.href) return;
    if (fresh.length !== shown.length) return location.reload();  // the first run has arrived
    regions(document).forEach((region, k) => {
      const isInUse = region === document.activeElement || (region.id === "found" && scrollY > innerHeight);
      if (fresh[k].innerHTML !== shown[k] && !isInUse) region.innerHTML = shown[k] = fresh[k].innerHTML;
    });
  }

  async function poll() {
    const began = performance.now();
    if (!document.hidden) await refresh().catch(() => { /* the server may come back */ });
    setTimeout(poll, INTERVAL_MS + 3 * (performance.now() - began));
  }

  setTimeout(poll, INTERVAL_MS);
})();
