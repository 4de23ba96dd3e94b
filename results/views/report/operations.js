"use strict";
// A timeline track with one bar per operation, and one row per client, node or key. Dense rows are aggregated into
// cells: amber shows the error rate, and bar height shows the latency of the successful operations.
function OperationRows(history, { most = 380 } = {}) {
  const { data, call, end, took, outcome } = history, OK = 0, FAIL = 1;
  const CELL = 5, NARROW = 8, LEAST = 12, WANTED = 18;
  let rows = [], size = WANTED, top = 0, isMatch = null, chosen = new Set(), scale = null;

  const track = {
    name: "", height: 0, draw, about,
    by(name) {
      rows = history.rowsBy(name);
      size = Math.max(LEAST, Math.min(WANTED, most / Math.max(rows.length, 1)));
      track.height = Math.min(rows.length * size, most);
      top = 0;
    },
    scroll(pixels) { top = Math.max(0, Math.min(top + pixels, rows.length * size - track.height)); },
    match(flags) { isMatch = flags; },
    choose(operations) { chosen = new Set(operations); },
    // Scrolls to the row of an operation, and returns how far its end is from the track's top.
    reveal(i) {
      const place = rows.findIndex((row) => row.operations.includes(i)) * size;
      if (place < top || place + size > top + track.height) { top = 0; track.scroll(place - track.height / 2); }
      return place + size - top;
    },
  };
  track.by("process");
  return track;

  // Finds the first operation that ends at or after a time. The operations of a row do not overlap.
  function firstAt(operations, time) {
    let low = 0, high = operations.length;
    while (low < high) { const middle = (low + high) >> 1; if (end[operations[middle]] < time) low = middle + 1; else high = middle; }
    return Math.max(0, low - 1);  // one earlier: an indeterminate operation's tail may reach in
  }

  function draw(pen, y, height) {
    const first = Math.floor(top / size), last = Math.min(rows.length, Math.ceil((top + height) / size));
    const many = history.between(pen.axis.from, pen.axis.to) / rows.length * NARROW > pen.right - pen.left;
    scale = many ? (pen.axis.to - pen.axis.from) / (pen.right - pen.left) * CELL : null;
    for (let row = first; row < last; row++) {
      const at = y + row * size - top;
      (many ? drawCells : drawBars)(pen, rows[row].operations, at);
      const { label } = rows[row], room = pen.left - 12;
      if (label) pen.text(label.length * 6.8 > room ? label.replace(/ … .*/, "…") : label, pen.left - 8, at + size / 2 + 4, { align: "right", room });
    }
  }

  // Cells are aligned to multiples of their length, so that they do not change while the view is panned.
  function cells(operations, from, to) {
    const first = Math.floor(from / scale), count = Math.ceil(to / scale) - first + 1;
    const all = new Uint32Array(count), errors = new Uint32Array(count), logs = new Float64Array(count);
    for (let k = firstAt(operations, from); k < operations.length && call[operations[k]] <= to; k++) {
      const i = operations[k], cell = Math.floor(call[i] / scale) - first;
      if (cell < 0) continue;
      all[cell]++;
      if (outcome[i] === OK) logs[cell] += Math.log10(Math.max(took[i], 1)); else errors[cell]++;
    }
    return { first, count, all, errors, latency: (cell) => 10 ** (logs[cell] / (all[cell] - errors[cell])) };
  }

  function drawCells(pen, operations, y) {
    const found = cells(operations, pen.axis.from, pen.axis.to), [low, high] = history.decades, room = size - 3, faded = isMatch ? 0.25 : 1;
    for (let cell = 0; cell < found.count; cell++) {
      if (!found.all[cell]) continue;
      const from = pen.x((found.first + cell) * scale), left = Math.max(from, pen.left), wide = from + CELL - left - 0.5;
      if (wide <= 0) continue;
      const share = found.errors[cell] / found.all[cell];
      if (share) pen.box("info", left, y + 1, wide, room, (0.25 + 0.65 * share) * faded);
      if (share === 1) continue;
      const tall = Math.max(1.5, (Math.log10(found.latency(cell)) - low) / (high - low) * room);
      pen.box("other", left, y + 1 + room - tall, wide, tall, 0.75 * faded);
    }
    drawMarked(pen, operations, y);
  }

  // Matching, chosen and anomalous operations stay visible at every zoom level.
  function drawMarked(pen, operations, y) {
    let last = -1;
    for (let k = firstAt(operations, pen.axis.from); k < operations.length && call[operations[k]] <= pen.axis.to; k++) {
      const i = operations[k], px = Math.round(pen.x(call[i])), marked = chosen.has(i) || history.isAnomalous[i];
      if (px < pen.left || (!marked && (!isMatch || !isMatch[i] || px === last))) continue;
      pen.box(history.isAnomalous[i] ? "invalid" : "link", px - 1, y + 1, marked ? 3 : 2, size - 3);
      last = px;
    }
  }

  function drawBars(pen, operations, y) {
    const marks = [];
    for (let k = firstAt(operations, pen.axis.from); k < operations.length && call[operations[k]] <= pen.axis.to; k++) {
      const i = operations[k], left = Math.max(pen.x(call[i]), pen.left), open = outcome[i] > FAIL;
      const right = Math.min(pen.x(end[i]), pen.right), wide = Math.max(right - left, open ? 1.6 : 1);
      if (right + 14 < pen.left) continue;
      const alpha = isMatch && !isMatch[i] ? 0.18 : 0.9;
      if (right >= pen.left) pen.box(history.tone(i), left, y + 2, wide, size - 4, alpha);
      if (open) drawTail(pen, operations, k, y, alpha);
      if (wide > 24 && alpha > 0.5) pen.fitting([`${history.word("key", i)} ${history.label(i)}`.trim(), history.label(i), data.value[i] || " "], left + 4, y + size / 2 + 4, wide - 6, { tone: "surface", size: 10.5 });
      if (history.isAnomalous[i] || chosen.has(i)) marks.push([i, left, wide]);
    }
    const { context } = pen;
    for (const [i, left, wide] of marks) {
      context.strokeStyle = pen.colour(history.isAnomalous[i] ? "invalid" : "ink"); context.lineWidth = chosen.has(i) ? 3 : 2;
      context.strokeRect(left - 1, y + 1, Math.max(wide, 3) + 2, size - 2);
    }
  }

  // An indeterminate operation has no end: its bar fades away, as far as the next one of the row.
  function drawTail(pen, operations, k, y, alpha) {
    const from = pen.x(end[operations[k]]), next = k + 1 < operations.length ? pen.x(call[operations[k + 1]]) : pen.right;
    const room = Math.min(15, next - from - 1);
    for (let step = 0; step * 5 < room; step++) {
      const left = Math.max(from + step * 5, pen.left), right = from + Math.min(step * 5 + 5, room);
      if (right > left) pen.box("info", left, y + 2, right - left, size - 4, alpha * (0.55 - 0.17 * step));
    }
  }

  function about(time, y, near) {
    const row = rows[Math.floor((y + top) / size)];
    if (!row) return null;
    let best = -1, nearest = Infinity;
    for (let k = firstAt(row.operations, time - near); k < row.operations.length && call[row.operations[k]] <= time + near; k++) {
      const i = row.operations[k], away = time < call[i] ? call[i] - time : Math.max(0, time - end[i] - (outcome[i] > FAIL ? 3 * near : 0));
      const rank = away - (history.isAnomalous[i] || chosen.has(i) ? near : 0);
      if (away <= near && rank < nearest) { nearest = rank; best = i; }
    }
    if (best < 0) return null;
    if (scale === null || history.isAnomalous[best] || chosen.has(best)) return { lines: history.tooltip(best), operation: best };
    return aboutCell(row, time, best);
  }

  function aboutCell(row, time, operation) {
    const from = Math.floor(time / scale) * scale, found = cells(row.operations, from, from + scale * 0.99), errors = found.errors[0], ok = found.all[0] - errors;
    if (!found.all[0]) return { lines: history.tooltip(operation), operation };
    return { operation, lines: [
      `${row.label || "operations"}, ${Tracks.times(from, from + scale)}`, `${ok} ok${ok ? `, about ${Raftstorm.duration(found.latency(0))}` : ""}`,
      `${errors} failed or indeterminate`, "click for the nearest one",
    ] };
  }
}
