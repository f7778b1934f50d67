"use strict";
// The viewer of an anomaly page. The pure functions come first, and are tested under Node.js.
// `start` draws the page and handles events. The data is untrusted, so it is never parsed as HTML.

const WIDE_LABELS = 142, NARROW_LABELS = 76;  // The width of lane labels, on a desktop and on a phone.
let LEFT = WIDE_LABELS;
const RIGHT = 10, AXIS_HEIGHT = 18, STATE_HEIGHT = 46, FAULT_HEIGHT = 16, CHAR_WIDTH = 6.7, BOLD_WIDTH = 7.6;

// Return a piecewise linear scale that maps times to positions from 0 to 1, and back.
function makeScale(times, positions) {
  const find = (list, input) => {
    let low = 0, high = list.length - 2;
    while (low < high) { const mid = (low + high + 1) >> 1; if (list[mid] <= input) low = mid; else high = mid - 1; }
    return low;
  };
  const map = (from, to) => input => {
    const i = find(from, input), extent = from[i + 1] - from[i];
    return extent > 0 ? to[i] + (input - from[i]) / extent * (to[i + 1] - to[i]) : to[i];
  };
  return { to: map(times, positions), from: map(positions, times) };
}

// Compute each lane's position and height. Lanes that the anomaly involves are tall. Unless `full` is
// set, the others are slim, or just a line if they were idle during the anomaly.
function layOutRows(lanes, full, top) {
  let y = top;
  const rows = lanes.map(lane => {
    const height = lane.emphasis === 2 ? 50 : full || lane.emphasis === 1 ? 34 : lane.near ? 9 : 3;
    const row = { y, height, bar: lane.emphasis === 2 ? 21 : full || lane.emphasis === 1 ? 19 : lane.near ? 6 : 2 };
    row.barY = y + height - row.bar - (height > 12 ? 11 : height > 6 ? 2 : 0);
    y += height;
    return row;
  });
  return { rows, bottom: y };
}

// Compute each operation's bar and label position. `x` maps a time to pixels, and `openEndX` is where
// the bars of indeterminate operations end.
function layOutBars(ops, rows, x, width, full, openEndX) {
  const last = new Map();  // For each lane, where the last label above a bar ends.
  const next = [], first = new Map();  // next[i] is the operation that follows ops[i] in its lane.
  for (let i = ops.length - 1; i >= 0; i--) { next[i] = first.get(ops[i].lane); first.set(ops[i].lane, ops[i]); }
  return ops.map((op, i) => {
    const row = rows[op.lane];
    let x0 = x(op.start), x1 = op.end === null ? openEndX : x(op.end);
    const minWidth = op.emphasis === 2 ? 6 : 3;
    if (x1 - x0 < minWidth) { const mid = (x0 + x1) / 2; x0 = mid - minWidth / 2; x1 = mid + minWidth / 2; }
    const shown = x1 >= LEFT && x0 <= width - RIGHT;
    const bar = { x: x0, y: row.barY, width: x1 - x0, height: row.bar, shown, label: "", textX: 0, textY: 0 };
    if (!shown || row.bar < 12) return bar;
    const a = Math.max(x0, LEFT), b = Math.min(x1, width - RIGHT), textWidth = op.text.length * (op.emphasis === 2 ? BOLD_WIDTH : CHAR_WIDTH) + 8;
    if (textWidth <= b - a && !(next[i] && x(next[i].start) < a + textWidth)) {
      bar.label = op.text; bar.textX = a + 4; bar.textY = row.barY + row.bar - 5.5;
    } else if (op.emphasis === 2) {
      const caption = truncate(op.text, width - RIGHT - LEFT, BOLD_WIDTH), extent = caption.length * BOLD_WIDTH;
      const start = Math.max(Math.min(a, width - RIGHT - extent), last.get(op.lane) ?? LEFT);
      if (start + extent <= width - RIGHT + 1) { bar.label = caption; bar.textX = start; bar.textY = row.barY - 5; bar.above = true; last.set(op.lane, start + extent + 6); }
    }
    return bar;
  });
}

// Truncate text to fit in `pixels`, given the average width of a character.
function truncate(text, pixels, charWidth) {
  const maxChars = Math.floor(pixels / charWidth);
  return text.length <= maxChars ? text : maxChars > 2 ? text.slice(0, maxChars - 1) + "…" : "";
}

// Return about `maxCount` round times for an axis, and the step between them.
function computeTicks(from, to, maxCount) {
  const raw = Math.max((to - from) / Math.max(maxCount, 1), 1), power = 10 ** Math.floor(Math.log10(raw));
  const step = [1, 2, 5, 10].map(n => n * power).find(s => s >= raw);
  const times = [];
  for (let t = Math.ceil(from / step) * step; t <= to && times.length < 60; t += step) times.push(t);
  return { times, step };
}

function formatTime(t, step, maxTime = 1e9) {
  if (maxTime < 1e9 && step < 1e9) return (t / 1e6).toFixed(step >= 1e6 ? 0 : Math.min(6, Math.ceil(-Math.log10(step / 1e6)))) + " ms";
  const size = step >= 1e9 ? 0 : Math.min(9, Math.ceil(-Math.log10(step / 1e9)));
  return (t / 1e9).toFixed(size) + " s";
}

function formatDuration(t) {
  for (const [size, unit] of [[1e9, "s"], [1e6, "ms"], [1e3, "µs"]])
    if (Math.abs(t) >= size) return `${Number((t / size).toPrecision(4))} ${unit}`;
  return `${t} ns`;
}

// Return the immediate real-time predecessors of `op`: the operations that returned before it was
// invoked, and that do not precede another such operation.
function findPredecessors(ops, op) {
  const past = ops.filter(o => o.end !== null && o.end < op.start);
  const latest = Math.max(...past.map(o => o.start));
  return past.filter(o => o.end >= latest);
}

// Describe an operation's role in a partial linearization, as a list of [text, isIllegal].
function describeRole(order, number, index) {
  const lines = [];
  const step = order.steps.findIndex(s => s.op === index);
  if (step >= 0) {
    const s = order.steps[step];
    const change = s.before === s.after ? `${s.before}, unchanged` : `${s.before} → ${s.after}`;
    lines.push([`step ${step + 1} of order ${number}: ${change}`, false]);
  }
  for (const [op, why, position] of order.illegal_next_ops) {
    if (op !== index) continue;
    const where = position === order.steps.length ? `cannot come next, at the end of order ${number}` : `could not come after step ${position}`;
    lines.push([`${where}: ${why}`, true]);
  }
  if (!lines.length) lines.push([`not in order ${number}`, false]);
  return lines;
}

// Return the model's state over time in a partial linearization, as one cell per state, and the point
// at which the next operation is illegal.
function computeStateCells(order, ops) {
  const cells = [{ from: null, state: order.start }];
  for (const s of order.steps) {
    const last = cells[cells.length - 1];
    if (s.after !== last.state) { last.to = s.point; cells.push({ from: s.point, state: s.after }); }
  }
  const illegalOp = order.illegal_next_ops.length ? ops.find(o => o.index === order.illegal_next_ops[0][0]) : undefined;
  const point = order.steps.length ? order.steps[order.steps.length - 1].point : -Infinity;
  const end = cells[cells.length - 1];
  if (!illegalOp) { end.to = null; return { cells, stop: null }; }
  const from = Math.max(illegalOp.start, point), to = illegalOp.end === null ? from : Math.max(illegalOp.end, from);
  end.to = (from + to) / 2;
  return { cells, stop: { op: illegalOp, point: end.to, why: order.illegal_next_ops[0][1] } };
}

function zoomView(view, factor, middle) {
  const extent = Math.min(1, Math.max(1e-7, (view[1] - view[0]) * factor));
  const fraction = (middle - view[0]) / (view[1] - view[0]);
  return panView([middle - fraction * extent, middle + (1 - fraction) * extent], 0);
}

function panView(view, delta) {
  const extent = view[1] - view[0], from = Math.min(Math.max(view[0] + delta, 0), 1 - extent);
  return [from, from + extent];
}

function start(document, window) {
  const data = JSON.parse(document.getElementById("data").textContent);
  const $ = id => document.getElementById(id), SVG = "http://www.w3.org/2000/svg";
  const byIndex = new Map(data.ops.map(op => [op.index, op]));
  const linearScale = makeScale(data.span, [0, 1]), compressedScale = makeScale(data.knots[0], data.knots[1]);
  const hasGaps = data.knots[0].length > 2;
  const at = t => data.timed ? (t < 1e9 ? formatDuration(t) : formatTime(t, 1e6)) : `line ${t}`;
  const ui = { squeeze: data.compressed, full: false, order: data.linearizations.length ? 0 : -1, view: [0, 1], pinned: null, step: -1, width: 1000 };
  document.body.classList.add("scripted");

  function addSvg(name, attributes, parent, text) {
    const element = document.createElementNS(SVG, name);
    for (const key in attributes) element.setAttribute(key, attributes[key]);
    if (text !== undefined) element.textContent = text;
    if (parent) parent.append(element);
    return element;
  }
  function addHtml(name, className, text, parent) {
    const element = document.createElement(name);
    if (className) element.className = className;
    if (text !== undefined) element.textContent = text;
    if (parent) parent.append(element);
    return element;
  }

  const scale = () => ui.squeeze ? compressedScale : linearScale;
  const x = t => LEFT + (scale().to(t) - ui.view[0]) / (ui.view[1] - ui.view[0]) * (ui.width - LEFT - RIGHT);
  const u = px => ui.view[0] + (px - LEFT) / (ui.width - LEFT - RIGHT) * (ui.view[1] - ui.view[0]);

  const svg = addSvg("svg", { role: "group" }, $("lanes"));
  const clip = addSvg("clipPath", { id: "plot" }, addSvg("defs", {}, svg));
  const clipBox = addSvg("rect", { x: LEFT, y: 0 }, clip);
  const layer = (name, clipped = true) => addSvg("g", clipped ? { class: name, "clip-path": "url(#plot)" } : { class: name }, svg);
  const shades = layer("shades"), axis = layer("axis", false), states = layer("states"), labels = layer("labels", false);
  const path = layer("path"), bars = layer("bars"), links = layer("links"), line = layer("line");
  const opElements = data.ops.map(op => {
    const cls = `op ${op.outcome} c${op.emphasis}${op.index === data.violating_op ? " at" : ""}`;
    const g = addSvg("g", { class: cls, "data-op": op.index, role: "button", "aria-label": op.text }, bars);
    if (op.emphasis) g.setAttribute("tabindex", "0");
    return { g, rect: addSvg("rect", { rx: 3 }, g), text: addSvg("text", {}, g), op };
  });

  function render() {
    LEFT = ui.width < 600 ? NARROW_LABELS : WIDE_LABELS;
    const order = data.linearizations[ui.order], plot = ui.width - RIGHT;
    const top = AXIS_HEIGHT + (data.fault_bands.length ? FAULT_HEIGHT : 0) + (order ? STATE_HEIGHT : 0);
    const { rows, bottom } = layOutRows(data.lanes, ui.full, top + 4);
    const height = bottom + 6;
    svg.setAttribute("width", ui.width); svg.setAttribute("height", height);
    clipBox.setAttribute("x", LEFT); clipBox.setAttribute("width", Math.max(plot - LEFT, 1)); clipBox.setAttribute("height", height);
    svg.classList.toggle("full", ui.full);
    for (const group of [shades, axis, states, labels, path, links, line]) group.replaceChildren();
    drawShades(height); drawAxis(top, height); drawLabels(rows);
    const positions = layOutBars(data.ops, rows, x, ui.width, ui.full, plot + 20);
    positions.forEach((bar, i) => {
      const { g, rect, text } = opElements[i];
      g.style.display = bar.shown ? "" : "none";
      if (!bar.shown) return;
      for (const key of ["x", "y", "width", "height"]) rect.setAttribute(key, bar[key]);
      text.textContent = bar.label; text.setAttribute("x", bar.textX); text.setAttribute("y", bar.textY);
      text.setAttribute("class", bar.above ? "above" : "");
    });
    if (order) drawOrder(order, top, rows);
    drawLinks(rows);
    drawStrip();
    $("scale").textContent = ui.squeeze
      ? "Not to scale: long gaps are compressed (key s)."
      : data.timed ? "To scale." : "The history has no timestamps, so operations are shown in line order.";
  }

  function drawShades(height) {
    const y = AXIS_HEIGHT;
    let free = -Infinity;
    for (const shade of data.fault_bands) {
      const x0 = Math.max(x(shade.start), LEFT), x1 = Math.min(x(shade.end), ui.width - RIGHT);
      if (x1 <= LEFT || x0 >= ui.width - RIGHT) continue;
      addSvg("rect", { class: "shade", x: x0, y, width: Math.max(x1 - x0, 2), height: height - y, fill: shade.color }, shades);
      if (x0 > free) { addSvg("text", { class: "shade-name", x: x0 + 3, y: y + 12 }, shades, truncate(shade.label, ui.width - RIGHT - x0 - 12, 6.6)); free = x0 + shade.label.length * 6.6; }
    }
  }

  function drawAxis(top, height) {
    const from = scale().from(ui.view[0]), to = scale().from(ui.view[1]);
    let { times, step } = computeTicks(from, to, (ui.width - LEFT) / 110);
    if (ui.squeeze) {
      times = []; let free = -Infinity;
      for (const t of data.knots[0]) if (t >= from && t <= to && x(t) > free) { times.push(t); free = x(t) + 84; }
      step = Math.max(Math.min(...times.slice(1).map((t, i) => t - times[i]), to - from), 1);
    }
    for (const t of times) {
      addSvg("line", { class: "rule", x1: x(t), x2: x(t), y1: AXIS_HEIGHT - 3, y2: height }, axis);
      const caption = data.timed ? formatTime(t, step, to) : String(Math.round(t));
      addSvg("text", { class: "tick", x: Math.min(x(t) + 3, ui.width - caption.length * 6.5), y: AXIS_HEIGHT - 5 }, axis, caption);
    }
  }

  function drawLabels(rows) {
    data.lanes.forEach((lane, i) => {
      const row = rows[i];
      addSvg("line", { class: "rule", x1: 0, x2: ui.width, y1: row.y + row.height, y2: row.y + row.height, opacity: row.bar < 12 ? .35 : 1 }, labels);
      if (row.bar >= 12) {
        const caption = truncate(LEFT === WIDE_LABELS ? lane.label : lane.label.replace(/^process (\d+) → (\S+$)?.*/, "p$1 $2"), LEFT, 7.1);
        addSvg("text", { class: "lane" + (lane.emphasis === 2 ? " emphasized" : ""), x: 2, y: row.barY + row.bar - 6 }, labels, caption);
      }
    });
  }

  function drawOrder(order, top, rows) {
    const { cells, stop } = computeStateCells(order, data.ops), y = top - STATE_HEIGHT + 3, right = ui.width - RIGHT;
    addSvg("text", { class: "lane emphasized", x: 2, y: y + 16 }, labels, LEFT === WIDE_LABELS ? `state, order ${ui.order + 1}` : "state");
    const why = stop ? truncate(stop.why, right - 4, 7.6) : "", textWidth = why.length * 7.6, sx = stop ? x(stop.point) : 0;
    const onRight = sx + textWidth + 12 < right;
    for (const cell of cells) {
      const x0 = cell.from === null ? LEFT : Math.max(x(cell.from), LEFT);
      const x1 = cell.to === null || cell.to === undefined ? right : Math.min(x(cell.to), right);
      if (x1 <= x0) continue;
      addSvg("rect", { class: "cell", x: x0, y, width: x1 - x0, height: STATE_HEIGHT - 25, rx: 3 }, states);
      const caption = truncate(cell.state, x1 - x0 - 8, 7.8);
      if (caption) addSvg("text", { class: "value", x: (x0 + x1) / 2, y: y + 15, "text-anchor": "middle" }, states, caption);
    }
    const middle = op => { const row = rows[op.lane]; return row.barY + row.bar + (row.height > 12 ? 4 : -row.bar / 2); };
    const pointCoords = order.steps.filter(s => byIndex.has(s.op)).map(s => [x(s.point), middle(byIndex.get(s.op))]);
    if (pointCoords.length) addSvg("polyline", { class: "order", points: pointCoords.map(s => s.join()).join(" ") }, path);
    if (stop) {
      const sy = middle(stop.op);
      const from = pointCoords.length ? pointCoords[pointCoords.length - 1] : [sx, y + STATE_HEIGHT - 25];
      addSvg("polyline", { class: "order stop", points: `${from.join()} ${sx},${sy}` }, path);
      const cross = addSvg("g", { class: "cross", transform: `translate(${sx} ${sy})` }, line);
      addSvg("circle", { r: 8 }, cross); addSvg("path", { d: "M-3.5,-3.5 l7,7 m0,-7 l-7,7" }, cross);
      addSvg("line", { class: "order stop", x1: sx, x2: sx, y1: y - 2, y2: y + STATE_HEIGHT - 23 }, states);
      if (sx > LEFT && sx < right) addSvg("text", { class: "value bad", x: onRight ? sx : Math.max(sx, textWidth), y: y + STATE_HEIGHT - 12, "text-anchor": onRight ? "start" : "end" }, labels, why);
    }
    order.steps.forEach((s, i) => {
      if (!byIndex.has(s.op)) return;
      const g = addSvg("g", { class: "point" + (i === ui.step ? " now" : "") }, line);
      addSvg("circle", { cx: x(s.point), cy: middle(byIndex.get(s.op)), r: 8 }, g);
      addSvg("text", { x: x(s.point), y: middle(byIndex.get(s.op)) + 3.5 }, g, i + 1);
    });
  }

  function drawLinks(rows) {
    const op = ui.pinned === null ? null : byIndex.get(ui.pinned);
    const first = new Set(op ? findPredecessors(data.ops, op).map(o => o.index) : []);
    for (const item of opElements) {
      item.g.classList.toggle("pinned", op === item.op);
      item.g.classList.toggle("before", first.has(item.op.index));
      if (!first.has(item.op.index)) continue;
      const [a, b] = [rows[item.op.lane], rows[op.lane]];
      const x0 = x(item.op.end), y0 = a.barY + a.bar / 2, x1 = x(op.start), y1 = b.barY + b.bar / 2, bend = Math.min(60, (x1 - x0) / 2 + 12);
      addSvg("path", { class: "link", d: `M${x0},${y0} C${x0 + bend},${y0} ${x1 - bend},${y1} ${x1},${y1}` }, links);
    }
  }

  const strip = addSvg("svg", { height: 44 }, $("strip"));
  function drawStrip() {
    const { start: a, end: b } = data.histogram, extent = ui.width - LEFT - RIGHT, bins = data.histogram.ok.length;
    const sx = t => LEFT + (t - a) / (b - a) * extent, maxTotal = Math.max(1, ...data.histogram.ok.map((n, i) => n + data.histogram.info[i] + data.histogram.fail[i]));
    strip.setAttribute("width", ui.width); strip.replaceChildren();
    addSvg("text", { class: "lane", x: 2, y: 26 }, strip, LEFT === WIDE_LABELS ? "whole history" : "all");
    for (const shade of data.fault_bands) addSvg("rect", { class: "shade", x: sx(shade.start), y: 0, width: Math.max(sx(shade.end) - sx(shade.start), 1), height: 40, fill: shade.color }, strip);
    for (let i = 0; i < bins; i++) {
      let y = 40;
      const total = (data.histogram.ok[i] + data.histogram.info[i] + data.histogram.fail[i]) / maxTotal;
      for (const name of ["ok", "info", "fail"]) {
        const barHeight = total > 0 ? data.histogram[name][i] / maxTotal / Math.sqrt(total) * 36 : 0;
        if (barHeight > 0) addSvg("rect", { class: `b-${name}`, x: LEFT + i / bins * extent, y: y -= barHeight, width: extent / bins, height: barHeight }, strip);
      }
    }
    addSvg("rect", { class: "loaded", x: sx(data.span[0]), y: 0, width: Math.max(sx(data.span[1]) - sx(data.span[0]), 2), height: 40 }, strip);
    const from = sx(scale().from(ui.view[0])), to = sx(scale().from(ui.view[1]));
    addSvg("rect", { class: "view", x: from, y: 1, width: Math.max(to - from, 3), height: 39, rx: 2 }, strip);
    const error = byIndex.get(data.violating_op);
    if (error) addSvg("line", { class: "err", x1: sx(error.start), x2: sx(error.start), y1: 0, y2: 44 }, strip);
  }
  strip.addEventListener("click", event => {
    const px = event.clientX - strip.getBoundingClientRect().left;
    const t = data.histogram.start + (px - LEFT) / (ui.width - LEFT - RIGHT) * (data.histogram.end - data.histogram.start);
    const half = (ui.view[1] - ui.view[0]) / 2, mid = scale().to(Math.min(Math.max(t, data.span[0]), data.span[1]));
    show(panView([mid - half, mid + half], 0));
  });

  let renderPending = false;
  function show(view) {
    if (view) ui.view = view;
    if (renderPending) return;
    renderPending = true;
    window.requestAnimationFrame(() => { renderPending = false; render(); });
  }
  function fit(from, to) {
    const [a, b] = [scale().to(from), scale().to(to)], pad = Math.max((b - a) * .05, 1e-6);
    show([Math.max(a - pad, 0), Math.min(b + pad, 1)]);
  }
  const fitCounterexample = () => fit(data.window[0], data.window[1]);
  function scrollToOp(op) {
    const from = scale().to(op.start), to = op.end === null ? from : scale().to(op.end), [a, b] = ui.view;
    if (from < a || to > b) show(panView(ui.view, (from + to) / 2 - (a + b) / 2)); else show();
  }

  function showDetails(op, container, detailed) {
    container.replaceChildren();
    addHtml(detailed ? "h3" : "b", "", op.text, container);
    const order = data.linearizations[ui.order];
    if (order) for (const [text, bad] of describeRole(order, ui.order + 1, op.index)) addHtml(detailed ? "p" : "div", detailed ? "step-note" + (bad ? " bad" : "") : bad ? "bad" : "", text, container);
    const until = op.end === null || at(op.end) === at(op.start) ? "" : ` to ${at(op.end)}`;
    const timing = op.end === null ? `invoked at ${at(op.start)}, outcome unknown` : at(op.start) + until + (data.timed ? `, for ${formatDuration(op.end - op.start)}` : "");
    if (!detailed) { addHtml("div", "soft", `${data.lanes[op.lane].label} · ${timing}`, container); return; }
    addHtml("p", "soft", timing, container);
    const list = addHtml("dl", "", undefined, container);
    for (const [name, value] of op.facts) { addHtml("dt", "", name, list); addHtml("dd", "", value, list); }
    for (const [source, target, kind, label] of data.edges) {
      if (source !== op.index && target !== op.index) continue;
      const other = byIndex.get(source === op.index ? target : source);
      if (other) link(other, `${source === op.index ? "must come before" : "must come after"} ${other.text} (${label})`, container);
    }
    const past = findPredecessors(data.ops, op);
    if (past.length) addHtml("p", "soft", "immediate predecessors in real time:", container);
    for (const other of past.slice(0, 8)) link(other, `${other.text} (${data.lanes[other.lane].label}${data.timed ? `, ${formatDuration(op.start - other.end)} before` : ""})`, container);
    if (past.length > 8) addHtml("p", "soft", `and ${past.length - 8} more`, container);
  }
  function link(op, text, container) { addHtml("button", "", text, container).addEventListener("click", () => pin(op)); }

  function pin(op) {
    ui.pinned = op ? op.index : null;
    $("empty").hidden = !!op;
    if (op) { showDetails(op, $("facts"), true); scrollToOp(op); } else { $("facts").replaceChildren(); show(); }
    $("detail").firstElementChild.textContent = op ? "Pinned (Esc to unpin)" : "An operation";
    for (const row of document.querySelectorAll("tr[data-op]")) row.classList.toggle("now", !!op && Number(row.dataset.op) === op.index && !!row.closest("article.shown"));
  }
  function hover(op, px, py) {
    const tip = $("tip");
    tip.hidden = !op;
    if (!op) { if (ui.pinned === null) { $("facts").replaceChildren(); $("empty").hidden = false; } return; }
    showDetails(op, tip, false);
    tip.style.left = Math.max(4, Math.min(px + 14, window.innerWidth - tip.offsetWidth - 8)) + "px";
    tip.style.top = (py + 18 + tip.offsetHeight > window.innerHeight ? py - tip.offsetHeight - 10 : py + 18) + "px";
    if (ui.pinned === null) { $("empty").hidden = true; showDetails(op, $("facts"), true); }
  }
  function selectOrder(number) {
    if (!data.linearizations[number]) return;
    ui.order = number; ui.step = -1;
    const { covers_full_prefix: coversFullPrefix, steps } = data.linearizations[number];
    if (coversFullPrefix && !ui.full) toggle("full", $("all"));
    if (coversFullPrefix) fit(Math.min(...steps.map(s => byIndex.get(s.op).start), data.window[0]), data.window[1]);
    for (const tab of document.querySelectorAll("#tabs button")) tab.setAttribute("aria-pressed", Number(tab.dataset.order) === number);
    for (const item of document.querySelectorAll("#orders article")) item.classList.toggle("shown", Number(item.dataset.order) === number);
    pin(ui.pinned === null ? null : byIndex.get(ui.pinned));
  }
  function step(delta) {
    const order = data.linearizations[ui.order];
    if (!order) return;
    const last = order.steps.length;  // One past the last step selects the illegal operation.
    ui.step = Math.min(Math.max(ui.step + delta, 0), last);
    const index = ui.step < last ? order.steps[ui.step].op : (order.illegal_next_ops[0] || [])[0];
    if (byIndex.has(index)) pin(byIndex.get(index));
  }
  function firstError() {
    const op = byIndex.get(data.violating_op);
    if (!op) return;
    const s = scale(), from = s.to(op.start), to = op.end === null ? from : s.to(op.end);
    const extent = Math.min(1, Math.max((to - from) * 6, (s.to(data.window[1]) - s.to(data.window[0])) / 6, 1e-6)), mid = (from + to) / 2;
    ui.view = panView([mid - extent / 2, mid + extent / 2], 0);
    pin(op);
    $("lanes").scrollIntoView({ block: "nearest" });
  }
  function toggle(name, button) { ui[name] = !ui[name]; button.setAttribute("aria-pressed", ui[name]); }
  function all() { toggle("full", $("all")); show(); }
  function squeeze() {
    if (!hasGaps) return;
    const [a, b] = ui.view.map(scale().from);
    toggle("squeeze", $("squeeze"));
    show([scale().to(a), scale().to(b)]);
  }
  function help() { $("keys").hidden = !$("keys").hidden; $("help").setAttribute("aria-expanded", !$("keys").hidden); }
  const middle = () => (ui.view[0] + ui.view[1]) / 2;
  const zoom = factor => show(zoomView(ui.view, factor, middle()));
  const pan = fraction => show(panView(ui.view, fraction * (ui.view[1] - ui.view[0])));

  const keys = {
    f: firstError, a: all, s: squeeze, n: () => step(1), p: () => step(-1), "?": help, "0": fitCounterexample, w: () => show([0, 1]),
    "+": () => zoom(.6), "=": () => zoom(.6), "-": () => zoom(1 / .6), ArrowLeft: () => pan(-.2), ArrowRight: () => pan(.2), Escape: () => pin(null),
  };
  document.addEventListener("keydown", event => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const focus = document.activeElement && document.activeElement.dataset ? document.activeElement.dataset.op : undefined;
    if ((event.key === "Enter" || event.key === " ") && focus !== undefined && document.activeElement.closest("#lanes")) { event.preventDefault(); pin(byIndex.get(Number(focus))); return; }
    if (/^[1-9]$/.test(event.key)) { selectOrder(Number(event.key) - 1); return; }
    if (keys[event.key]) { event.preventDefault(); keys[event.key](); }
  });
  for (const [id, handler] of [["first", firstError], ["all", all], ["squeeze", squeeze], ["in", keys["+"]], ["out", keys["-"]], ["fit", fitCounterexample], ["help", help]]) $(id).addEventListener("click", handler);
  for (const tab of document.querySelectorAll("#tabs button")) tab.addEventListener("click", () => selectOrder(Number(tab.dataset.order)));
  for (const item of document.querySelectorAll(".node, tr[data-op]")) {
    const op = byIndex.get(Number(item.dataset.op));
    if (!op) continue;
    item.addEventListener("click", () => { if (item.dataset.step) ui.step = Number(item.dataset.step); pin(op); });
    if (item.matches("tr")) item.addEventListener("keydown", event => { if (event.key === "Enter") item.click(); });
    item.addEventListener("mousemove", event => hover(op, event.clientX, event.clientY));
    item.addEventListener("mouseleave", () => hover(null));
  }

  const box = $("lanes");
  const opAtEvent = event => { const g = event.target.closest && event.target.closest(".op"); return g ? byIndex.get(Number(g.dataset.op)) : null; };
  let drag = null;
  box.addEventListener("pointerdown", event => { drag = { x: event.clientX, view: ui.view, far: false }; });
  window.addEventListener("pointermove", event => {
    if (!drag) return;
    const delta = event.clientX - drag.x;
    drag.far = drag.far || Math.abs(delta) > 4;
    if (drag.far) { hover(null); show(panView(drag.view, -delta / (ui.width - LEFT - RIGHT) * (drag.view[1] - drag.view[0]))); }
  });
  window.addEventListener("pointerup", event => {
    if (drag && !drag.far && box.contains(event.target)) { const op = opAtEvent(event); if (op) pin(op); }
    drag = null;
  });
  box.addEventListener("mousemove", event => { if (!drag || !drag.far) hover(opAtEvent(event), event.clientX, event.clientY); });
  box.addEventListener("mouseleave", () => hover(null));
  box.addEventListener("focusin", event => { const op = opAtEvent(event); if (op) { scrollToOp(op); if (ui.pinned === null) { $("empty").hidden = true; showDetails(op, $("facts"), true); } } });
  box.addEventListener("wheel", event => {
    if (event.ctrlKey || event.shiftKey) {
      event.preventDefault();
      const px = event.clientX - box.getBoundingClientRect().left, delta = event.deltaY || event.deltaX;
      show(zoomView(ui.view, delta > 0 ? 1.25 : .8, u(Math.max(px, LEFT))));
    } else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) { event.preventDefault(); pan(event.deltaX / 600); }
  }, { passive: false });
  const onResize = () => { ui.width = Math.max(box.clientWidth, 300); show(); };
  if (window.ResizeObserver) new window.ResizeObserver(onResize).observe(box); else window.addEventListener("resize", onResize);
  ui.width = Math.max(box.clientWidth, 300);
  $("squeeze").setAttribute("aria-pressed", ui.squeeze);
  $("squeeze").hidden = !hasGaps;  // A linear scale has no gaps to compress.
  selectOrder(0); fitCounterexample();
}

if (typeof module !== "undefined") module.exports = { makeScale, layOutRows, layOutBars, computeTicks, formatTime, formatDuration, findPredecessors, describeRole, computeStateCells, zoomView, panView };
else start(document, window);
