"use strict";
// A timeline track with the failure probability over time, from `raftstorm pinpoint`. `curve` is { failure,
// answer, points: [[time, failures, tries]], step: [from, to] or null }.
function probabilityTrack(curve) {
  const HEIGHT = 56, level = ([, failures, tries], top) => top + HEIGHT - 6 - (tries ? failures / tries : 0) * (HEIGHT - 12);
  return {
    name: "fails again", height: HEIGHT,
    draw(pen, top) {
      for (const [share, text] of [[0, "never"], [1, "always"]]) {
        const y = level([0, share, 1], top);
        pen.box("line", pen.left, y, pen.right - pen.left, 1);
        pen.text(text, pen.left - 8, share ? y + 18 : y + 3, { align: "right", size: 10 });
      }
      if (curve.step) {
        const [from, to] = curve.step.map(pen.x);
        if (to >= pen.left && from <= pen.right) pen.box("invalid", Math.max(from, pen.left) - 1, top, Math.max(to - Math.max(from, pen.left), 0) + 3, HEIGHT, 0.3);
      }
      const { context } = pen;
      context.save();
      context.beginPath(); context.rect(pen.left, top, pen.right - pen.left, HEIGHT); context.clip();
      context.strokeStyle = pen.colour("invalid"); context.lineWidth = 1.5; context.beginPath();
      curve.points.forEach((point, k) => context[k ? "lineTo" : "moveTo"](pen.x(point[0]), level(point, top)));
      context.stroke();
      for (const point of curve.points) pen.box("invalid", pen.x(point[0]) - 2, level(point, top) - 2, 4, 4);
      context.restore();
    },
    about(time, y, near) {
      const [at, failures, tries] = curve.points.reduce((best, point) => Math.abs(point[0] - time) < Math.abs(best[0] - time) ? point : best);
      if (Math.abs(at - time) > 2 * near) return { lines: [curve.failure, curve.answer] };
      return { lines: [`${curve.failure}: recurred in ${failures} of ${tries} runs forked at ${Raftstorm.seconds(at, 3)}`] };
    },
  };
}
