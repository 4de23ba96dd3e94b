// Searches as the user types, keeps the filters in the URL, and loads older runs on scrolling.
"use strict";
(() => {
  const filters = document.getElementById("filters"), found = document.getElementById("found");
  if (!filters) return;
  let pending = null;
  if (innerWidth < 800 && !filters.querySelector(".set")) filters.querySelector("details").open = false;

  async function part(address) {
    const { signal } = pending, request = () => fetch(address, { signal });
    const response = await request().catch(request);  // browsers drop requests when a container changes the network
    if (!response.ok) throw new Error(`the server returned ${response.status}`);
    return response.text();
  }

  async function search() {
    pending?.abort();
    pending = new AbortController();
    const given = new URLSearchParams([...new FormData(filters)].filter(([, value]) => value !== ""));
    history.replaceState(null, "", given.size ? `?${given}` : "./");
    filters.querySelectorAll("select").forEach((one) => one.classList.toggle("set", one.value !== ""));
    document.title = `${given.get("text") ? `${given.get("text")}: ` : ""}runs · raftstorm`;
    given.set("part", "0");
    try {
      found.innerHTML = await part(`?${given}`);
    } catch (error) {
      if (error.name !== "AbortError") showError(error);
    }
  }

  function showError(error) {
    const message = document.createElement("p");
    message.className = "error";
    message.textContent = `The runs could not be loaded: ${error.message}.`;
    found.replaceChildren(message);
  }

  async function older(link) {
    pending ??= new AbortController();
    observer.unobserve(link);
    try {
      const rows = document.createElement("template");
      rows.innerHTML = `<table><tbody>${await part(link.href)}</tbody></table>`;
      // The parser moves the link to the next page out of the table, since it is not a row.
      found.querySelector("tbody").append(...rows.content.querySelectorAll("tr"));
      const next = rows.content.querySelector(".more");
      if (next) link.replaceWith(next); else link.remove();
    } catch (error) {
      if (error.name !== "AbortError") link.textContent = "The server is not responding: try again";
    }
  }

  const observer = new IntersectionObserver(
    (seen) => seen.forEach((one) => { if (one.isIntersecting) older(one.target); }),
    { rootMargin: "1200px" },
  );

  function ready() {
    const more = found.querySelector(".more");
    if (more) observer.observe(more);
  }

  filters.addEventListener("input", search);
  filters.addEventListener("submit", (event) => { event.preventDefault(); search(); });
  found.addEventListener("click", (event) => {
    if (event.target.matches(".more")) { event.preventDefault(); older(event.target); }
  });
  new MutationObserver(ready).observe(found, { childList: true });
  ready();
})();
