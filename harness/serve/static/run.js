// A run's page: keeps the URL in sync with the embedded report, and posts and refreshes comments.
"use strict";
(() => {
  const frame = document.getElementById("report"), panel = document.getElementById("comments");
  const toggle = document.getElementById("toggle"), form = panel.querySelector("form");
  const REFRESH_MS = 10000;

  // The frame.

  frame.src = `report.html${location.hash}`;
  addEventListener("hashchange", () => frame.contentWindow.postMessage({ show: location.hash.slice(1) }, "*"));
  addEventListener("message", (event) => {
    if (event.source !== frame.contentWindow || typeof event.data?.shows !== "string") return;
    if (event.data.shows !== location.hash) {
      history.replaceState(null, "", event.data.shows || location.pathname + location.search);
    }
    pin();
  });

  // The report may come from any machine, so it can lead only to a part of its list, to that list, or to a node's log.
  const LINKED_REPORT = /^(parts\/\d+\/|\.\.\/\.\.\/)report\.html(#.*)?$/;
  const LINKED_LOG = /^nodes\/\w[\w.-]*\/[\w-]+\.log$/;
  addEventListener("message", (event) => {
    if (event.source !== frame.contentWindow || typeof event.data?.follow !== "string") return;
    const target = event.data.follow;
    if (LINKED_REPORT.test(target)) location.assign(target.replace("report.html", ""));
    else if (LINKED_LOG.test(target)) location.assign(target);
  });

  // Pins a new comment to the report's current view, unless the user has edited the field.
  function pin() {
    const shown = new URLSearchParams(location.hash.slice(1));
    for (const name of ["t", "op"]) {
      const field = form.elements[name], value = shown.get(name) ?? "";
      if (field.value === (field.dataset.shown ?? "")) field.value = new RegExp(`^(?:${field.pattern})$`).test(value) ? value : "";
      field.dataset.shown = field.value;
    }
  }

  // Comments.

  function show(open) {
    panel.hidden = !open;
    toggle.setAttribute("aria-expanded", open);
  }

  function count() {
    const number = document.getElementById("thread").dataset.number;
    document.getElementById("number").textContent = number === "0" ? "" : number;
    return Number(number);
  }

  function put(html) {
    const page = new DOMParser().parseFromString(html, "text/html");
    const thread = page.getElementById("thread"), before = document.getElementById("thread");
    if (thread && thread.innerHTML !== before.innerHTML) before.replaceWith(thread);
    count();
  }

  async function submit(event) {
    event.preventDefault();
    const problem = form.querySelector(".error");
    const fields = new URLSearchParams(new FormData(form));
    fields.set("part", "");
    problem.textContent = "";
    try {
      const response = await fetch(form.action, { method: "POST", body: fields });
      const html = await response.text();
      if (!response.ok) throw new Error(new DOMParser().parseFromString(html, "text/html").querySelector("h1")?.textContent ?? html);
      put(html);
      form.elements.text.value = "";
      remember(form.elements.by.value);
    } catch (error) {
      problem.textContent = `The comment was not saved: ${error.message}`;
    }
  }

  async function refresh() {
    if (document.hidden) return;
    const response = await fetch("comments").catch(() => null);
    if (response?.ok) put(await response.text());
  }

  function remember(name) {
    try {
      if (name !== undefined) localStorage.setItem("raftstorm-name", name);
      return localStorage.getItem("raftstorm-name") ?? "";
    } catch { return ""; }
  }

  form.addEventListener("submit", submit);
  toggle.addEventListener("click", () => show(panel.hidden));
  form.elements.by.value = remember();
  setInterval(refresh, REFRESH_MS);
  addEventListener("focus", refresh);
  show(count() > 0 && innerWidth >= 800);
  pin();
})();
