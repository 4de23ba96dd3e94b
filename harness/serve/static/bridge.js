// Injected into the report: sends its current view to the parent page, and shows the view that the parent requests.
"use strict";
(() => {
  addEventListener("DOMContentLoaded", () => document.getElementById("kept-data")?.remove());  // these files are not served
  if (parent === self) {
    // The report was opened outside its frame. Go to the run page, which has the comments.
    if (!location.search) location.replace("./" + location.hash);
    return;
  }
  const notify = () => parent.postMessage({ shows: location.hash }, "*");
  for (const name of ["pushState", "replaceState"]) {
    const change = history[name].bind(history);
    history[name] = (...what) => { change(...what); notify(); };
  }
  addEventListener("hashchange", notify);
  addEventListener("load", notify);
  // A request from this frame carries no cookie, so the page around it follows the links to other files.
  addEventListener("click", (event) => {
    const target = event.target.closest?.("a[href]")?.getAttribute("href") ?? "";
    if (!/^(parts|nodes|\.\.)\//.test(target)) return;
    event.preventDefault();
    parent.postMessage({ follow: target }, "*");
  });
  addEventListener("message", (event) => {
    if (event.source === parent && typeof event.data?.show === "string") location.replace("#" + event.data.show);
  });
})();
