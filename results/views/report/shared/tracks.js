"use strict";
// Constructors for the standard timeline tracks. timeline.js defines the interface of a track.
const Tracks = (() => {
  const LANE = 16;
  const times = (from, to) => `${Raftstorm.seconds(from, 3)} to ${Raftstorm.seconds(to, 3)}`;

  // Named spans, packed into lanes. The parts outside `sure` [from, to] are hatched.
  function spans(name, items, { most = Infinity } = {}) {
    const lanes = Raftstorm.lanes(items), shown = Math.min(Math.max(...lanes, -1) + 1, most);
    return {
      name, height: shown * LANE,
      draw(pen, top) {
        items.forEach((item, k) => {
          const left = Math.max(pen.x(item.from), pen.left), right = Math.min(pen.x(item.to), pen.right);
          if (lanes[k] >= shown || right < pen.left || left > pen.right) return;
          const y = top + lanes[k] * LANE + 1, wide = Math.max(right - left, 1.5), [from, to] = item.sure ?? [item.from, item.to];
          const solid = Math.min(Math.max(pen.x(from), left), right), end = Math.max(Math.min(pen.x(to), right), solid);
          if (wide < 16) pen.box(item.tone, left, y, wide, LANE - 3, 0.7);
          else {
            pen.box(item.tone, solid, y, end - solid, LANE - 3, 0.45);
            for (const [begin, stop] of [[left, solid], [end, right]]) if (stop - begin > 1) pen.hatched(item.tone, begin, y, stop - begin, LANE - 3);
          }
          pen.fitting(item.names, left + 4, y + 10, wide - 8);
        });
      },
      about(time, y, near) {
        const lane = Math.floor(y / LANE), found = items.find((item, k) => lanes[k] === lane && item.from - near <= time && time <= item.to + near);
        return found ? { lines: found.lines ?? [found.names[0], times(found.from, found.to)], span: found } : null;
      },
    };
  }

  // A row for each node: a bar as leader, a line as follower, amber as candidate, and nothing while it does not
  // respond. `roles`: [node's number, from, to, role, term]. A `title` takes a row above the nodes.
  function nodes(names, roles, title = "") {
    const ROW = 14, tones = { leader: "valid", candidate: "info", "pre-candidate": "info" }, heading = title ? ROW + 2 : 0;
    return {
      name: "", height: heading + names.length * ROW,
      draw(pen, top) {
        pen.text(title, pen.left + 4, top + 11, { tone: "ink", room: pen.right - pen.left });
        top += heading;
        names.forEach((name, k) => pen.text(name, pen.left - 8, top + k * ROW + 11, { align: "right", room: pen.left - 10 }));
        for (const [node, from, to, role, term] of roles) {
          const left = Math.max(pen.x(from), pen.left), right = Math.min(pen.x(to), pen.right), y = top + node * ROW + 1, tone = tones[role];
          if (right < pen.left || left > pen.right) continue;
          if (!tone) { pen.box("soft", left, y + 5, right - left, 2, 0.45); continue; }
          pen.box(tone, left, y, Math.max(right - left, 2), ROW - 2, 0.45);
          if (role === "leader") pen.fitting(term ? [`leads term ${term}`, `term ${term}`, `${term}`] : ["leads"], left + 4, y + 9.5, right - left - 6);
        }
      },
      about(time, y, near) {
        const row = Math.floor((y - heading) / ROW), found = roles.findLast(([node, from, to]) => node === row && from - near <= time && time <= to + near);
        if (!found) return names[row] ? { lines: [names[row], "no response"] } : null;
        const [, from, to, role, term] = found;
        return { lines: [`${names[row]}: ${role}${term === null ? "" : ` in term ${term}`}`, times(from, to)] };
      },
    };
  }

  // Lines over time: { name, tone, times, values }, each value holding until the next time; null is none. `text` formats a
  // value.
  function curves(name, lines, text, { height = 56 } = {}) {
    let low = 0, high = 0;
    for (const { values } of lines) for (const value of values) { low = Math.min(low, value); high = Math.max(high, value); }
    const room = high - low || 1, level = (value, top) => top + 5 + (high - value) / room * (height - 10);
    return {
      name, height: lines.length ? height : 0,
      draw(pen, top) {
        const { context } = pen;
        pen.box("line", pen.left, level(0, top), pen.right - pen.left, 1);
        if (high > 0) pen.text(text(high), pen.left - 8, top + 25, { align: "right", size: 10 });
        if (low < 0) pen.text(text(low), pen.left - 8, top + height - 2, { align: "right", size: 10 });
        for (const line of lines) {
          context.strokeStyle = pen.colour(line.tone); context.lineWidth = 1.5; context.beginPath();
          let before = null;
          for (let k = Math.max(0, after(line.times, pen.axis.from) - 1); k < line.times.length; k++) {
            const px = Math.max(pen.x(line.times[k]), pen.left), value = line.values[k];
            if (before !== null) context.lineTo(px, level(before, top));
            if (value !== null) context[before === null ? "moveTo" : "lineTo"](px, level(value, top));
            before = value;
            if (line.times[k] > pen.axis.to) break;
          }
          context.stroke();
        }
      },
      about(time) {
        const entries = lines.map((line) => [line, line.values[after(line.times, time) - 1]]).filter(([, value]) => value !== undefined && value !== null);
        return entries.length ? { lines: [`${name} at ${Raftstorm.seconds(time, 3)}`, ...entries.map(([line, value]) => `${line.name}: ${text(value)}`)] } : null;
      },
    };
  }

  // Counts the sorted times up to the given one.
  function after(sorted, time) {
    let low = 0, high = sorted.length;
    while (low < high) { const middle = (low + high) >> 1; if (sorted[middle] <= time) low = middle + 1; else high = middle; }
    return low;
  }

  // History statistics (history.js) are bucketed by a few pixels, so that their resolution follows the zoom.
  const measured = (history, pen, pixels) => history.measured(pen.axis, TimeAxis.round((pen.axis.to - pen.axis.from) / (pen.right - pen.left) * pixels));

  // The line is the median latency of successful operations, and the top of the band is p99. When zoomed in, each
  // operation is a point.
  function latency(history) {
    const HEIGHT = 84, POINTS = 2500, [low, high] = history.decades;
    const level = (us, top) => top + 4 + (high - Math.log10(Math.max(us, 1))) / (high - low) * (HEIGHT - 8);
    let shown = null, points = [];
    return {
      name: "latency", height: HEIGHT,
      draw(pen, top) {
        for (let power = low; power <= high; power++) {
          const y = level(10 ** power, top);
          pen.box("line", pen.left, y, pen.right - pen.left, 1, 0.7);
          if (power < high && (high - low < 5 || (high - power) % 2)) pen.text(Raftstorm.duration(10 ** power), pen.left - 8, y + 3.5, { align: "right", size: 10 });
        }
        points = history.completedIn(pen.axis, POINTS);
        shown = measured(history, pen, Math.max(6, 25 * (pen.right - pen.left) / Math.max(points === null ? Infinity : points.length, 100)));
        band(pen, top);
        for (const i of points ?? []) pen.box(history.tone(i), pen.x(history.end[i]) - 1, level(history.took[i], top) - 1, 2.5, 2.5, 0.8);
      },
      about(time, y, near) {
        let best = -1, nearest = 36;
        for (const i of points ?? []) {
          const away = ((history.end[i] - time) / near * 4) ** 2 + (level(history.took[i], 0) - y) ** 2;
          if (away < nearest) { nearest = away; best = i; }
        }
        if (best >= 0) return { lines: history.tooltip(best), operation: best };
        const k = shown.place(time), [p50, p95, p99] = [0.5, 0.95, 0.99].map((share) => shown.quantile(k, share));
        return p50 === null ? null : { lines: [`${times(...shown.span(k))}`, `p50 ${Raftstorm.duration(p50)}, p95 ${Raftstorm.duration(p95)}, p99 ${Raftstorm.duration(p99)}`, `successful operations: ${shown.ok(k)}`] };
      },
    };

    function band(pen, top) {
      const { context } = pen;
      context.strokeStyle = pen.colour("p50"); context.lineWidth = 1.8; context.beginPath();
      let drawn = false;
      for (let k = 0; k < shown.size; k++) {
        const p50 = shown.quantile(k, 0.5), [from, to] = shown.span(k).map(pen.x);
        if (p50 === null) { drawn = false; continue; }
        const left = Math.max(from, pen.left), y = level(p50, top), slow = level(shown.quantile(k, 0.99), top);
        if (to < left) continue;
        pen.box("p50", left, slow, to - left, y - slow, 0.2);
        pen.box("p99", left, slow - 0.5, to - left, 1.2, 0.8);
        if (drawn) context.lineTo(left, y); else context.moveTo(left, y);
        context.lineTo(to, y);
        drawn = true;
      }
      context.stroke();
    }
  }

  // Operations per second, by kind; failed and indeterminate ones on top.
  function throughput(history) {
    const HEIGHT = 52;
    let shown = null;
    return {
      name: "ops/s", height: HEIGHT,
      draw(pen, top) {
        shown = measured(history, pen, 5);
        const most = Math.max(shown.most, 1), rate = most / shown.step * 1e6;
        for (let k = 0; k < shown.size; k++) {
          const [from, to] = shown.span(k).map(pen.x), left = Math.max(from, pen.left);
          let y = top + HEIGHT - 1;
          if (to > left) history.TONES.forEach((tone, kind) => {
            const high = shown.count(k, kind) / most * (HEIGHT - 6);
            if (high) pen.box(tone, left, y -= high, Math.max(to - left - 0.6, 0.8), high, 0.85);
          });
        }
        pen.text(rate >= 10 ? Math.round(rate).toLocaleString("en") : `${+rate.toPrecision(2)}`, pen.left - 8, top + 24, { align: "right", size: 10 });
      },
      about(time) {
        const k = shown.place(time), of = (kind) => +(shown.count(k, kind) / shown.step * 1e6).toPrecision(3);
        const entries = history.TONES.map((tone, kind) => of(kind) ? `${{ fail: "failed", info: "indeterminate", other: "others", txn: "transactions" }[tone] ?? tone}: ${of(kind).toLocaleString("en")}` : "").filter(Boolean);
        return entries.length ? { lines: [`operations per second, ${times(...shown.span(k))}`, ...entries] } : null;
      },
    };
  }

  return { spans, nodes, curves, latency, throughput, times };
})();
