"use strict";
// Helpers for all scripts: embedded data, theme colours, DOM elements, time formatting and pointer input.
const Raftstorm = (() => {
  const MONO = 'ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace';
  const themeListeners = [], colours = new Map(), probe = document.createElement("i");
  probe.hidden = true;
  document.body.append(probe);

  const read = (id) => JSON.parse(document.getElementById(id).textContent);

  // A custom property with light-dark() has to be resolved by a real property.
  function colour(name) {
    if (!colours.has(name)) { probe.style.color = `var(--${name})`; colours.set(name, getComputedStyle(probe).color); }
    return colours.get(name);
  }

  function themeChanged() { colours.clear(); themeListeners.forEach((listener) => listener()); }
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", themeChanged);

  // Printing uses the light theme. This listener is registered first, so that later ones draw in the print colours.
  let theme;
  addEventListener("beforeprint", () => { theme = document.documentElement.dataset.theme; document.documentElement.dataset.theme = "light"; colours.clear(); });
  addEventListener("afterprint", () => {
    if (theme) document.documentElement.dataset.theme = theme; else delete document.documentElement.dataset.theme;
    themeChanged();
  });

  function element(tag, properties = {}, ...children) {
    const made = Object.assign(document.createElement(tag), properties);
    made.append(...children);
    return made;
  }

  // Returns a function that runs the action at most once per animation frame.
  function oncePerFrame(act) {
    let scheduled = false;
    return () => {
      if (scheduled) return;
      scheduled = true;
      requestAnimationFrame(() => { scheduled = false; act(); });
    };
  }

  function seconds(us, decimals = 6) { return `${(us / 1e6).toFixed(decimals)} s`; }

  function duration(us) {
    if (us >= 1e6) return `${+(us / 1e6).toPrecision(3)} s`;
    return us >= 1e3 ? `${+(us / 1e3).toPrecision(3)} ms` : `${+us.toPrecision(3)} µs`;
  }

  // Returns a pointer event's position relative to an element.
  function at(event, target) {
    const box = target.getBoundingClientRect();
    return [event.clientX - box.left, event.clientY - box.top];
  }

  function drag(target, begin, move, finish = () => {}) {
    target.addEventListener("pointerdown", (down) => {
      if (down.button || !down.isPrimary) return;
      target.setPointerCapture(down.pointerId);
      const state = begin(...at(down, target)), onMove = (event) => move(state, ...at(event, target));
      const stop = () => { target.removeEventListener("pointermove", onMove); target.removeEventListener("pointerup", up); target.removeEventListener("pointercancel", stop); };
      const up = (event) => { stop(); finish(state, ...at(event, target)); };
      target.addEventListener("pointermove", onMove);
      target.addEventListener("pointerup", up);
      target.addEventListener("pointercancel", stop);  // a finger that scrolls the page after all
    });
  }

  // A horizontal wheel pans. A vertical one zooms with ctrl or focus, and otherwise scrolls the page.
  function wheel(target, { move, zoom, time }) {
    target.addEventListener("wheel", (event) => {
      const sideways = Math.abs(event.deltaX) > Math.abs(event.deltaY) || event.shiftKey;
      if (!sideways && !event.ctrlKey && !event.metaKey && document.activeElement !== target) return;
      event.preventDefault();
      if (sideways) move((event.deltaX || event.deltaY) / target.clientWidth);
      else zoom(Math.exp(Math.max(-60, Math.min(60, event.deltaY)) * 0.006), time(at(event, target)[0]));
    }, { passive: false });
    target.addEventListener("dblclick", (event) => zoom(0.25, time(at(event, target)[0])));
  }

  // Positions a tooltip next to the pointer, within its frame.
  function place(tooltip, target, px, py) {
    const frame = target.getBoundingClientRect();
    tooltip.style.left = `${Math.max(0, Math.min(px + 14, frame.width - tooltip.offsetWidth - 6))}px`;
    tooltip.style.top = `${py + 18 + tooltip.offsetHeight > frame.height ? Math.max(4, py - tooltip.offsetHeight - 10) : py + 18}px`;
  }

  function lines(texts) { return texts.flatMap((text, k) => k ? [document.createElement("br"), text] : [text]); }

  // Packs spans into as few lanes as possible without overlap, and returns each span's lane.
  function lanes(spans) {
    const limits = [];
    return spans.map((span) => {
      let lane = limits.findIndex((limit) => limit <= span.from);
      if (lane < 0) lane = limits.length;
      limits[lane] = span.to;
      return lane;
    });
  }

  // Copies text, falling back to a selection where the clipboard API is unavailable.
  function copy(text, button) {
    const name = button.textContent, done = () => { button.textContent = "Copied"; setTimeout(() => { button.textContent = name; }, 1500); };
    const selecting = () => {
      const field = element("textarea", { value: text, className: "hidden" });
      document.body.append(field);
      field.select();
      if (document.execCommand("copy")) done();
      field.remove();
      button.focus();
    };
    navigator.clipboard ? navigator.clipboard.writeText(text).then(done, selecting) : selecting();
  }

  // Opens all collapsed sections around an element. A page with tabs listens for the event.
  function reveal(target) {
    target.dispatchEvent(new Event("reveal", { bubbles: true }));
    for (let fold = target.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
    target.scrollIntoView();
  }

  return { MONO, read, colour, themeChanged, onTheme: (listener) => themeListeners.push(listener), element, oncePerFrame, seconds, duration, at, drag, wheel, place, lines, lanes, copy, reveal };
})();
