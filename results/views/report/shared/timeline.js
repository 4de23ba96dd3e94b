"use strict";
// Draws stacked tracks over one time axis on a canvas, with mouse, touch and keyboard control.
//
// A track is an object: `name`; `height` in pixels; `draw(pen, top, height)`; and optionally `about(time, y, near)` for
// tooltips, where y is relative to the track and `near` is the hit tolerance in microseconds. It returns null or
// { lines, ... }, which is passed to `choose` on a click. `scroll(pixels)` is for tracks that are taller than their height.
function Timeline(frame, axis, tracks, { label = "Timeline", spans = () => [], marks = () => [], keys = {}, choose = () => {} } = {}) {
  const { element, colour } = Raftstorm;
  const WHOLE = 22, AXIS = 20, GAP = 7, PAD = 2, PAPER = 700;
  const canvas = element("canvas", { id: `${frame.id}-canvas`, tabIndex: 0, ariaLabel: label, role: "application", className: "timeline" });
  const tooltip = element("div", { className: "tooltip", hidden: true, role: "status" });
  frame.append(canvas, tooltip);
  let width = 0, places = [], sharpness = null;

  const pen = {
    context: canvas.getContext("2d"), axis, colour, left: 0, right: 0,
    x: (time) => pen.left + (time - axis.from) / (axis.to - axis.from) * (pen.right - pen.left),
    time: (px) => axis.from + (px - pen.left) / (pen.right - pen.left) * (axis.to - axis.from),

    text(words, px, py, { tone = "soft", size = 11, align = "left", room = Infinity } = {}) {
      const { context } = pen, most = Math.floor(room / (size * 0.61));
      if (most < 1) return;
      context.font = `${size}px ${Raftstorm.MONO}`; context.fillStyle = colour(tone); context.textAlign = align;
      context.fillText(words.length > most ? `${words.slice(0, most - 1)}…` : words, px, py);
    },
    // Draws the longest of the texts that fits.
    fitting(texts, px, py, room, options = {}) {
      const found = texts.find((text) => text.length * (options.size ?? 10) * 0.61 <= room);
      if (found) pen.text(found, px, py, { size: 10, tone: "ink", ...options });
    },
    box(tone, left, top, wide, high, alpha = 1) {
      pen.context.globalAlpha = alpha; pen.context.fillStyle = colour(tone);
      pen.context.fillRect(left, top, wide, high);
      pen.context.globalAlpha = 1;
    },
    hatched(tone, left, top, wide, high) {
      const { context } = pen;
      context.save();
      context.beginPath(); context.rect(left, top, wide, high); context.clip();
      context.strokeStyle = colour(tone); context.globalAlpha = 0.6; context.lineWidth = 1.4;
      context.beginPath();
      const first = Math.floor((left - high) / 5) * 5;
      for (let px = Math.max(first, pen.left - high); px < Math.min(left + wide, pen.right); px += 5) { context.moveTo(px, top + high); context.lineTo(px + high, top); }
      context.stroke();
      context.restore();
    },
  };

  const redraw = Raftstorm.oncePerFrame(draw);

  function draw() {
    const { context } = pen, ratio = sharpness ?? devicePixelRatio ?? 1, space = frame.clientWidth;
    if (!space) return;
    width = space;
    pen.left = width < 560 ? 58 : 92; pen.right = width;
    let top = WHOLE + AXIS;
    places = tracks.filter((track) => track.height > 0).map((track) => { const place = { track, top, height: track.height }; top += track.height + GAP; return place; });
    canvas.style.height = `${top}px`;
    const w = Math.round(width * ratio), h = Math.round(top * ratio);
    if (canvas.width !== w || canvas.height !== h) { canvas.width = w; canvas.height = h; }
    context.setTransform(ratio, 0, 0, ratio, 0, 0);
    context.clearRect(0, 0, width, top);
    drawSpans(top);
    for (const place of places) drawTrack(place);
    drawAxis(top);
    drawWhole();
  }

  function drawTrack({ track, top, height }) {
    const { context } = pen;
    context.save();
    context.beginPath(); context.rect(0, top - PAD, width, height + 2 * PAD); context.clip();
    if (track.name) pen.text(track.name, pen.left - 8, top + 11, { align: "right", room: pen.left - 10 });
    track.draw(pen, top, height);
    context.restore();
    pen.box("line", 0, top + height + GAP / 2, width, 1, 0.7);
  }

  // Active faults shade all tracks below them.
  function drawSpans(bottom) {
    for (const span of spans()) {
      const left = Math.max(pen.x(span.from), pen.left), right = Math.min(pen.x(span.to), pen.right);
      if (right > left) pen.box(span.tone, left, WHOLE + AXIS, right - left, bottom, 0.05);
    }
  }

  function drawAxis(bottom) {
    for (const { time, text } of TimeAxis.ticks(axis, pen.right - pen.left)) {
      const px = pen.x(time), half = text.length * 3.4;
      pen.box("line", px, WHOLE + AXIS - 5, 1, bottom, 0.5);
      if (px + half < pen.right) pen.text(text, Math.max(px, pen.left + half), WHOLE + 12, { align: "center" });
    }
    pen.box("line", pen.left - 1, 0, 1, bottom);
  }

  // Draws an overview strip of the whole run, with the marks and the visible range.
  const scale = (time) => pen.left + (time - axis.begin) / (axis.end - axis.begin) * (pen.right - pen.left);
  const unscale = (px) => axis.begin + (px - pen.left) / (pen.right - pen.left) * (axis.end - axis.begin);
  function drawWhole() {
    pen.box("raised", pen.left, 0, pen.right - pen.left, WHOLE - 4);
    for (const span of spans()) pen.box(span.tone, scale(span.from), 12, Math.max(scale(span.to) - scale(span.from), 1), 4, 0.35);
    for (const { times, tone } of marks()) {
      let last = -1;
      for (const time of times) { const px = Math.round(scale(time)); if (px !== last) pen.box(tone, px - 1, 1, 2, 10); last = px; }
    }
    const { context } = pen;
    context.strokeStyle = colour("link"); context.lineWidth = 1.5;
    context.strokeRect(scale(axis.from) + 0.75, 0.75, Math.max(scale(axis.to) - scale(axis.from) - 1.5, 2), WHOLE - 5.5);
    pen.text(pen.left > 70 ? "whole run" : "all", pen.left - 8, 13, { align: "right" });
  }

  function hit(px, py) {
    const place = places.find(({ top, height }) => py >= top && py < top + height);
    if (!place || px < pen.left || !place.track.about) return null;
    return place.track.about(pen.time(px), py - place.top, 4 * (axis.to - axis.from) / (pen.right - pen.left));
  }

  function showTooltip(px, py) {
    const found = hit(px, py);
    tooltip.hidden = !found;
    canvas.style.cursor = found ? "pointer" : "";
    if (!found) return;
    const [first, ...rest] = found.lines;
    tooltip.replaceChildren(...Raftstorm.lines([element("b", { textContent: first }), ...rest]));
    Raftstorm.place(tooltip, canvas, px, py);
  }

  const scroll = (px, py) => places.find(({ track, top, height }) => track.scroll && (py === undefined || (py >= top && py < top + height)))?.track.scroll(px);

  Raftstorm.drag(canvas,
    (px, py) => ({ px, py, y: py, from: axis.from, to: axis.to, inWhole: py < WHOLE, moved: false }),
    (state, px, py) => {
      state.moved ||= Math.abs(px - state.px) + Math.abs(py - state.py) > 4;
      if (!state.moved) return;
      tooltip.hidden = true;
      if (state.inWhole) { axis.show(...[unscale(state.px), unscale(px)].sort((a, b) => a - b)); return; }
      const shift = (state.px - px) / (pen.right - pen.left) * (state.to - state.from);
      scroll(state.y - py, state.py);
      state.y = py;
      axis.show(state.from + shift, state.to + shift);
    },
    (state, px, py) => {
      if (state.moved) return;
      const half = (axis.to - axis.from) / 2;
      if (state.inWhole) axis.show(unscale(px) - half, unscale(px) + half);
      else choose(hit(px, py));
    });

  Raftstorm.wheel(canvas, { move: axis.move, zoom: axis.zoom, time: pen.time });
  canvas.addEventListener("pointermove", (event) => { if (!event.buttons) showTooltip(...Raftstorm.at(event, canvas)); });
  canvas.addEventListener("pointerleave", () => { tooltip.hidden = true; });

  const all = {
    ArrowLeft: () => axis.move(-0.15), ArrowRight: () => axis.move(0.15), ArrowUp: () => { scroll(-40); redraw(); }, ArrowDown: () => { scroll(40); redraw(); },
    "+": () => axis.zoom(0.6), "=": () => axis.zoom(0.6), "-": () => axis.zoom(1 / 0.6), Home: axis.all, ...keys,
  };
  canvas.addEventListener("keydown", (event) => {
    if (!all[event.key] || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    all[event.key]();
  });

  // Redraws at the width and resolution of the printed page.
  addEventListener("beforeprint", () => { frame.style.width = `${PAPER}px`; sharpness = 3; draw(); });
  addEventListener("afterprint", () => { frame.style.width = ""; sharpness = null; redraw(); });
  axis.onChange(redraw);
  Raftstorm.onTheme(redraw);
  new ResizeObserver(() => { if (frame.clientWidth !== width) redraw(); }).observe(frame);
  draw();
  const topOf = (track) => places.find((place) => place.track === track)?.top ?? 0;
  return { canvas, x: pen.x, redraw, draw, topOf, replace(others) { tracks = others; redraw(); } };
}
