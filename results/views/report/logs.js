"use strict";
// The panel of merged server logs. It follows the selection, or else the visible time range.
// Only the rows near the scroll position are in the document. See log_panel.py for the encoding.
function LogPanel(data, axis, tones) {
  const { element, seconds } = Raftstorm, $ = (id) => document.getElementById(id), list = $("log-lines");
  const WARNS = 1, OMITTED = 2, REACH = 100, CONTEXT = 3, count = data.text.length;
  const order = new Float64Array(count);  // never decreases, unlike the times of lines that were logged out of order
  for (let i = 0; i < count; i++) order[i] = Math.max(data.time[i] ?? Infinity, i ? order[i - 1] : -Infinity);
  const expanded = new Set(), cursor = element("div", { className: "log-cursor", hidden: true });
  let kept = [], first = 0, last = 0, selection = null, pinned = -1, lower = null, lastPen = null, onChange = () => {}, onPick = () => {};

  // Returns the position in `kept` of the first line at or after a time.
  function positionAt(time) {
    let low = 0, high = kept.length;
    while (low < high) { const middle = (low + high) >> 1; if (order[kept[middle]] < time) low = middle + 1; else high = middle; }
    return low;
  }

  // Returns the lines that contain all the words, in their text or in the name of their log.
  function matching(query) {
    const words = Search.terms(query).map(({ text }) => text.toLowerCase()), all = [...data.text.keys()];
    if (!words.length) return all;
    lower ??= data.text.map((text, i) => `${data.sources[data.source[i]].name} ${text}\n${message(i)}`.toLowerCase());
    return all.filter((i) => words.every((word) => lower[i].includes(word)));
  }

  // Restricts the panel to the lines that name a key, if the servers logged any.
  let onKey = new Set();
  function selectKey(key) {
    const mention = key && new RegExp(`(?<![A-Za-z0-9])${key.replace(/\W/g, "\\$&")}(?![A-Za-z0-9])`);
    onKey = new Set(key ? [...data.text.keys()].filter((i) => data.sources[data.source[i]].server && mention.test(data.text[i])) : []);
    $("log-key").checked = onKey.size > 0;
    $("log-key-label").style.display = onKey.size ? "" : "none";
    $("log-key-label").lastChild.textContent = `only ${key}`;
    filter();
  }

  function filter() {
    kept = matching($("log-filter").value).filter((i) => boxes[data.source[i]].checked && (!$("log-warnings").checked || data.kind[i] === WARNS));
    if ($("log-key").checked) kept = kept.filter((i) => onKey.has(i));
    $("log-count").textContent = `${kept.length === count ? "" : `${kept.length.toLocaleString("en")} of `}${count.toLocaleString("en")} ${count === 1 ? "line" : "lines"}`;
    follow();
    onChange();
  }

  // The message of a JSON record is followed by its remaining fields as name=value.
  function message(i) {
    const text = data.text[i], rest = text.slice(data.skip[i]);
    if (!data.skip[i]) return text;
    return text.startsWith("{") ? rest.replace(/"attr":{/, "").replace(/"?, ?"/g, " ").replaceAll('{"', "{").replace(/": ?"?/g, "=").replace(/"?}+$/, "") : rest.replace(/^(\]| UTC\b)?\s*/, "");
  }

  function stamp(i) {
    const bounds = data.bounds[i], text = (time) => (time / 1e6).toFixed(data.decimals[i]);
    if (!data.stamped[i]) return "–";
    return !bounds ? text(data.time[i]) : bounds.includes(null) ? `≈${text(data.time[i])}` : `≥${text(bounds[0])}\n≤${text(bounds[1])}`;
  }

  function when(i) {
    const [from, to] = data.bounds[i] ?? [], known = (time) => time !== null;
    if (from === undefined) return `Logged at ${seconds(data.time[i], data.decimals[i])}`;
    const range = known(from) && known(to) ? `between ${seconds(from, 3)} and ${seconds(to, 3)}`
      : known(from) ? `after ${seconds(from, 3)}` : known(to) ? `before ${seconds(to, 3)}` : "at an unknown time on the run's clock";
    return `${data.stamped[i] ? "Logged" : "No usable timestamp; logged"} ${range}`;
  }

  function row(i) {
    const source = data.sources[data.source[i]], time = data.time[i], open = expanded.has(i);
    const within = ({ from, to }) => time !== null && from <= time && time <= to;
    const classes = { warns: data.kind[i] === WARNS, omitted: data.kind[i] === OMITTED, selected: i === pinned || (pinned < 0 && selection && within(selection)), outside: !axis.isAll() && !within(axis), open };
    const name = element("b", { textContent: source.name, title: source.file });
    name.style.color = `var(--${tones[data.source[i] % tones.length]})`;
    const made = element("li", { className: Object.keys(classes).filter((one) => classes[one]).join(" ") },
      element("time", { textContent: stamp(i), title: when(i) }), name, element("span", { textContent: open ? data.text[i] : message(i) }));
    if (open) made.append(element("small", { textContent: `${when(i)}. Line ${data.number[i]} of ${source.file}` }));
    made.dataset.line = i;
    return made;
  }

  // Renders the rows around a position in `kept`, with the selection's marks between them.
  function render(around) {
    first = Math.max(0, around - REACH); last = Math.min(kept.length, around + REACH);
    const marks = (selection?.marks ?? []).map((mark) => ({ ...mark, position: positionAt(mark.time) })), rows = [];
    for (let k = first; k <= last; k++) {
      for (const { time, text } of marks.filter(({ position }) => position === k)) {
        rows.push(element("li", { className: "mark" }, element("time", { textContent: (time / 1e6).toFixed(3) }), element("span", { textContent: text })));
      }
      if (k < last) rows.push(row(kept[k]));
    }
    if (!kept.length) rows.push(element("li", { className: "omitted" }, element("span", { textContent: count ? "No line matches." : "No logs were collected." })));
    list.replaceChildren(...rows);
  }

  const rowAt = (position) => list.querySelector(`[data-line="${kept[position]}"]`);

  function follow() {
    const visible = selection && (axis.isAll() || (selection.from <= axis.to && selection.to >= axis.from));
    const position = visible && kept.includes(pinned) ? kept.indexOf(pinned) : positionAt(visible ? selection.from : axis.from);
    const top = Math.max(0, Math.min(position, kept.length) - (visible || position === kept.length ? CONTEXT : 0));
    render(top);
    list.scrollTop = rowAt(top)?.offsetTop ?? 0;
  }

  // Moves the rendered window before the reader reaches its end, without moving what is on the screen.
  function scrolled() {
    const above = list.scrollTop, below = list.scrollHeight - list.clientHeight - above;
    if (!(above < 300 && first > 0) && !(below < 300 && last < kept.length)) return;
    const anchor = [...list.querySelectorAll("[data-line]")].findLast((one, k) => !k || one.offsetTop <= above);
    const position = kept.indexOf(+anchor.dataset.line), offset = anchor.offsetTop - above;
    render(position);
    list.scrollTop = rowAt(position).offsetTop - offset;
  }

  function point(event) {
    const time = data.time[event.target.closest("[data-line]")?.dataset.line] ?? null;
    cursor.hidden = time === null || !lastPen || time < axis.from || time > axis.to;
    if (!cursor.hidden) cursor.style.left = `${lastPen.x(time)}px`;
  }

  function pin(i) { selection = { from: order[i], to: order[i], marks: [] }; pinned = i; }

  function toggle(event) {
    const clicked = event.target.closest("[data-line]"), i = +clicked?.dataset.line;
    if (!clicked || !getSelection().isCollapsed) return;  // the reader is copying text
    if (!expanded.delete(i)) expanded.add(i);
    // The line stays where it is on the screen.
    const offset = clicked.offsetTop - list.scrollTop;
    pin(i);
    render(kept.indexOf(i));
    list.scrollTop = rowAt(kept.indexOf(i)).offsetTop - offset;
    onPick(data.time[i]);
  }

  // A timeline track with a tick for each line that passes the filters.
  const track = {
    name: "logs", height: data.stamped.includes(1) ? 14 : 0,
    draw(pen, top, height) {
      lastPen = pen;
      const drawn = [-1, -1];
      for (let k = positionAt(axis.from); k < kept.length && order[kept[k]] <= axis.to; k++) {
        const px = Math.round(pen.x(order[kept[k]])), warns = +(data.kind[kept[k]] === WARNS);
        if (px !== drawn[warns]) pen.box(warns ? "info" : "other", px, top + (warns ? 0 : height / 2), 1.5, height / 2, 0.8);
        drawn[warns] = px;
      }
    },
    about(time, _, near) {
      const i = kept[positionAt(time - near)];
      return order[i] <= time + near ? { lines: [`${data.sources[data.source[i]].name} at ${stamp(i).replace("\n", " ")} s`, message(i).slice(0, 200)], line: i } : null;
    },
  };

  function showAll(query) {
    $("log-filter").value = query;
    $("log-warnings").checked = $("log-key").checked = false;
    boxes.forEach((box) => { box.checked = true; });
    filter();
  }

  // The logs of the harness and the clients are off at first, unless there are no others.
  const hasServerLines = data.source.some((source) => data.sources[source].server);
  const boxes = data.sources.map(({ server }) => element("input", { type: "checkbox", checked: server || !hasServerLines, onchange: filter }));
  $("log-sources").append(...data.sources.map(({ name, file }, k) => element("label", { title: file }, boxes[k], name)));
  list.style.setProperty("--name-width", `${Math.min(12, Math.max(2, ...data.sources.map(({ name }) => name.length))) + 0.2}ch`);
  $("timeline").append(cursor);
  $("log-filter").addEventListener("input", filter);
  $("log-warnings").addEventListener("change", filter);
  $("log-key").addEventListener("change", filter);
  $("log-filter").addEventListener("beforeinput", () => { $("log-key").checked = false; });
  list.addEventListener("scroll", scrolled);
  list.addEventListener("click", toggle);
  list.addEventListener("pointerover", point);
  list.addEventListener("pointerleave", () => { cursor.hidden = true; });
  axis.onChange(Raftstorm.oncePerFrame(follow));
  selectKey(null);

  return {
    track, matching, onChange(listener) { onChange = listener; },
    // The listener gets the time of a line that was selected, or null if it has none.
    onPick(listener) { onPick = listener; },
    // `chosen` is null, or a time range with `marks`, which are texts at times, and perhaps a `key`.
    select(chosen) { selection = chosen; pinned = -1; selectKey(chosen?.key); },
    selectLine(i) { if (!kept.includes(i)) showAll(""); pin(i); follow(); onPick(data.time[i]); },
    // Finds a line by a reference such as "n1:52". Returns -1 if there is none.
    find: (reference) => data.number.findIndex((number, i) => `${data.sources[data.source[i]].name}:${number}` === reference),
    reference: () => pinned < 0 ? "" : `${data.sources[data.source[pinned]].name}:${data.number[pinned]}`,
    filterBy(query) { showAll(query); $("logs").scrollIntoView({ block: "nearest" }); },
  };
}
