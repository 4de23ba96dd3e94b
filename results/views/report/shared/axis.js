"use strict";
// The visible time range, in microseconds. Everything that shares an axis pans and zooms together.
function TimeAxis(begin, end, least = 50) {
  const listeners = [];
  const axis = {
    begin, end, from: begin, to: end,

    show(from, to) {
      const span = Math.min(Math.max(to - from, least), axis.end - axis.begin);
      axis.from = Math.min(Math.max((from + to) / 2 - span / 2, axis.begin), axis.end - span);
      axis.to = axis.from + span;
      listeners.forEach((listener) => listener());
    },
    zoom(factor, around = (axis.from + axis.to) / 2) { axis.show(around - (around - axis.from) * factor, around + (axis.to - around) * factor); },
    move(share) { const shift = (axis.to - axis.from) * share; axis.show(axis.from + shift, axis.to + shift); },
    all() { axis.show(axis.begin, axis.end); },
    isAll: () => axis.from <= axis.begin && axis.to >= axis.end,

    // Extends the axis of a run in progress. A view of its end, or of the whole run, follows along.
    grow(to, begin = axis.begin) {
      const atEnd = axis.to >= axis.end, whole = axis.isAll(), more = Math.max(to - axis.end, 0);
      axis.begin = begin;
      axis.end += more;
      if (whole) axis.all();
      else if (atEnd) axis.show(axis.from + more, axis.to + more);
      else axis.show(axis.from, axis.to);
    },
    onChange(listener) { listeners.push(listener); },
  };
  return axis;
}

// Round times, about 130 pixels apart, with just enough decimals to distinguish them.
TimeAxis.ticks = ({ from, to }, width) => {
  const step = TimeAxis.round((to - from) / Math.max(width / 130, 1));
  const decimals = Math.max(0, Math.min(6, Math.ceil(-Math.log10(step / 1e6) - 1e-9))), found = [];
  for (let time = Math.ceil(from / step) * step; time < to; time += step) found.push({ time, text: `${(time / 1e6).toFixed(decimals)} s` });
  return found;
};

// The next of 1, 2, 5, 10, 20, ...
TimeAxis.round = (least) => {
  const power = 10 ** Math.floor(Math.log10(least));
  return [1, 2, 5, 10].map((digit) => digit * power).find((step) => step >= least * (1 - 1e-9));
};

// Encodes the current view as a URL fragment: #t=61.70-61.82&op=9947&q=key:r8 (seconds, event index and query).
// Other fragments are ordinary anchors.
const Address = {
  read() {
    const parts = {};
    for (const part of location.hash.slice(1).split("&")) {
      const [, name, text] = /^(t|op|q|rows|log)=(.*)$/.exec(part) || [];
      if (name) try { parts[name] = decodeURIComponent(text); } catch { /* ignore a truncated value */ }
    }
    const [, from, to] = /^([\d.]+)-([\d.]+)$/.exec(parts.t || "") || [];
    parts.t = +to > +from ? [from * 1e6, to * 1e6] : null;
    return parts;
  },

  // Uses just enough decimals to distinguish the two ends.
  time({ from, to }) {
    const decimals = Math.max(0, Math.min(6, Math.ceil(2 - Math.log10((to - from) / 1e6))));
    return `${(from / 1e6).toFixed(decimals)}-${(to / 1e6).toFixed(decimals)}`;
  },

  write(parts) {
    const plain = (text) => encodeURIComponent(text).replace(/%(3A|2C|2F)/g, decodeURIComponent);
    const fields = Object.entries(parts).filter(([, text]) => text).map(([name, text]) => `${name}=${plain(text)}`);
    history.replaceState(null, "", fields.length ? `#${fields.join("&")}` : location.href.split("#")[0]);
  },
};
