// Draw the timeline, with its axis, faults and nodes.

const MAX_DRAWN_EVENTS = 1500;
const STOPPED_CONDITIONS = ["down", "paused", "crashed"];
const NODE_CONDITIONS = [...STOPPED_CONDITIONS, "stopping", "starting"];
const ROLE_HUES = [210, 130, 40, 275, 180, 75, 315, 240, 20, 0];

/**
 * Return the horizontal extent of the time axis. The names of the lanes are to its left.
 *
 * @param {HTMLElement} container
 * @returns {Span}
 */
function getAxisBounds(container) {
  return [container.clientWidth < 600 ? 84 : 112, Math.max(container.clientWidth - 4, 200)];
}

/**
 * @param {HTMLElement} container
 * @param {Scene} scene
 * @param {Span} view
 */
function drawTimeline(container, scene, view) {
  const [left, right] = getAxisBounds(container);
  const faults = scene.run.data.faults.filter(
    (fault) => fault.requested <= view[1] && fault.end >= view[0],
  );
  const faultRows = packIntoRows(faults);
  const faultsTop = AXIS_HEIGHT + (scene.run.data.episodes.length ? FAULT_ROW_HEIGHT : 0);
  const top = faultsTop + Math.max(faultRows.length, 1) * FAULT_ROW_HEIGHT;
  const preferredHeight = 0.86 * parseFloat(getComputedStyle(container).maxHeight);
  const { lanes, bottom } = layOutLanes(scene, top, preferredHeight);
  const height = bottom + 2;

  const previous = container.firstElementChild;
  const svg = addSvg(container, "svg", { width: right + 4, height });
  previous?.remove(); // Removing it first would reset the scroll position.
  const clip = addSvg(svg, "clipPath", { id: "axis-area" });
  addSvg(clip, "rect", { x: left - 4, y: 0, width: right - left + 8, height });
  const shapes = addSvg(svg, "g", { "clip-path": "url(#axis-area)" });
  const labels = new LabelPlacer(addSvg(svg, "g"));
  /** @param {number} time */
  const x = (time) => left + scene.scale.getFraction(view, time) * (right - left);
  const drawing = { scene, shapes, labels, lanes, view, x, left, right, height };

  drawAxis(drawing);
  drawEpisodes(drawing);
  drawFaults(drawing, faultRows, faultsTop);
  if (scene.anomaly?.duration) {
    const { time, duration } = scene.anomaly;
    drawInterval(
      drawing,
      { start: time, end: time + duration },
      { class: "outage", y: AXIS_HEIGHT, height },
    );
  }
  drawLaneNames(drawing);
  drawPeriods(drawing);
  if (scene.linearization) drawLinearization(drawing, scene.linearization);
  drawOperations(drawing);
  const hasAllMessages = drawMessages(drawing);
  drawPoints(drawing);
  getElement("scale-note").textContent = describeView(scene, view, hasAllMessages);
}

/**
 * @param {Scene} scene
 * @param {Span} view
 * @param {boolean} hasAllMessages
 */
function describeView({ run, settings }, view, hasAllMessages) {
  if (!hasAllMessages) return "Zoom in to see the messages.";
  if (!run.data.is_timed) return "The history has no timestamps.";
  return settings.toScale ? formatDuration(Math.round(view[1] - view[0])) : "Not to scale";
}

/**
 * Draw the visible part of an interval as a rectangle with a tooltip.
 *
 * @param {Drawing} drawing
 * @param {{start: number, end: number}} interval
 * @param {Record<string, string | number>} attributes
 * @returns {Span | undefined} The room for a label inside it, if it is visible.
 */
function drawInterval({ shapes, view, x, left, right }, { start, end }, attributes, title = "") {
  if (start > view[1] || end < view[0]) return undefined;
  const from = Math.max(x(start), left);
  const to = Math.max(Math.min(x(end), right), from + 2);
  const rectangle = addSvg(shapes, "rect", { x: from, width: to - from, ...attributes });
  if (title) addSvg(rectangle, "title", {}, title);
  return [from + 3, to - 3];
}

/** @param {Drawing} drawing */
function drawAxis({ scene, shapes, labels, view, x, left, right, height }) {
  const { run, settings, selected, scale } = scene;
  const cursor = x(selected.time);
  if (left <= cursor && cursor <= right) {
    addSvg(shapes, "line", { class: "cursor", x1: cursor, x2: cursor, y1: 14, y2: height });
    labels.place(run.formatTime(selected.time), cursor - 26, 7, [left, right], "strong accent");
  }
  let times = scale.times.filter((time) => view[0] <= time && time <= view[1]);
  let decimals = 4;
  if (settings.toScale) {
    const step = 10 ** Math.floor(Math.log10(Math.max((view[1] - view[0]) / 3, 1)));
    times = Array.from({ length: 31 }, (_, i) => (Math.ceil(view[0] / step) + i) * step);
    decimals = clamp(9 - Math.round(Math.log10(step)), 0, 9);
  }
  let next = left;
  for (const time of times) {
    const position = x(time);
    if (position < next || position > right - 70) continue;
    if (labels.place(run.formatTime(time, decimals), position + 3, 7, [left, right], "soft")) {
      addSvg(shapes, "line", { class: "rule", x1: position, x2: position, y1: 2, y2: height });
      next = position + 100;
    }
  }
}

/** @param {Drawing} drawing */
function drawEpisodes(drawing) {
  const { scene, labels, left } = drawing;
  const { episodes } = scene.run.data;
  if (episodes.length) labels.place("episodes", 0, AXIS_HEIGHT + 8, [0, left], "soft");
  for (const episode of episodes) {
    const attributes = { class: "episode", y: AXIS_HEIGHT, height: 16, rx: 3 };
    const bounds = drawInterval(drawing, episode, attributes, episode.label);
    if (bounds) labels.place(episode.label, 0, AXIS_HEIGHT + 8, bounds, "on-color");
  }
}

/**
 * @param {Drawing} drawing
 * @param {Fault[][]} rows
 * @param {number} top
 */
function drawFaults(drawing, rows, top) {
  const { scene, labels, left, right } = drawing;
  labels.place("faults", 0, top + 8, [0, left], "soft");
  if (!rows.length) labels.place("none in view", left + 3, top + 8, [left, right], "soft");
  rows.forEach((row, number) => {
    const y = top + number * FAULT_ROW_HEIGHT;
    for (const fault of row) {
      const id = `fault-${scene.run.data.faults.indexOf(fault)}`;
      const attributes = { y, height: 16, rx: 3, fill: fault.color, "data-event": id };
      const injection = { start: fault.requested, end: fault.start };
      const leadIn = drawInterval(
        drawing,
        injection,
        { ...attributes, opacity: 0.3 },
        `Injecting: ${fault.label}`,
      );
      if (leadIn && leadIn[1] - leadIn[0] > 55)
        labels.place("injecting", 0, y + 8, leadIn, "plain");
      const bounds = drawInterval(drawing, fault, attributes, fault.label);
      if (bounds) labels.place(fault.label, 0, y + 8, bounds, "on-color");
    }
  });
}

/** @param {Drawing} drawing */
function drawLaneNames({ scene, shapes, labels, lanes, left, right }) {
  for (const lane of new Set(lanes.values())) {
    if (lane.kind === "folded") {
      const text = `Folded: ${[...scene.foldedNodes].join(", ")}`;
      labels.place(text, 0, lane.y, [0, right], "soft");
      continue;
    }
    addSvg(shapes, "line", {
      class: `lane ${lane.kind}`,
      x1: left,
      x2: right,
      y1: lane.y,
      y2: lane.y,
      "data-lane": lane.label,
    });
    const y = lane.kind === "node" ? lane.y + 6 : lane.y;
    labels.place(lane.label, 0, y, [0, left - 6], lane.kind === "other" ? "soft" : "strong");
    const period = scene.run.findPeriod(lane.label, scene.selected.time);
    if (period && !period.is_from_before_restart) {
      const start = labels.measure(lane.label, "strong") + 6;
      labels.place(period.role, start, y, [start, left - 6], "soft");
    }
  }
}

/**
 * Return the text of a node's band. It names no fault, because the rows at the top do.
 *
 * @param {Period} period
 */
function describeBand(period) {
  const conditions = period.faults.filter((name) => NODE_CONDITIONS.includes(name));
  return [...conditions, describeRole(period)].filter(Boolean).join(" · ");
}

/**
 * Join consecutive periods of a node whose bands have the same text.
 *
 * @param {Period[]} periods
 */
function mergeBands(periods) {
  /** @type {Period[]} */
  const bands = [];
  for (const period of periods) {
    const last = bands.at(-1);
    const follows = last?.node === period.node && last.end === period.start;
    if (follows && describeBand(last) === describeBand(period)) last.end = period.end;
    else bands.push({ ...period });
  }
  return bands;
}

/**
 * Draw each node's roles and faults as a band below its line, and its log lines as ticks.
 *
 * @param {Drawing} drawing
 */
function drawPeriods(drawing) {
  const { scene, labels, view, x, shapes } = drawing;
  const { periods, logs } = scene.run.data;
  const names = periods.map((period) => period.role).filter(Boolean);
  const roles = [...new Set(["follower", "leader", ...names.sort()])];
  const shown = periods.filter((period) => !scene.foldedNodes.has(period.node));
  for (const period of mergeBands(shown)) {
    const { y } = findLane(drawing, period.node);
    const text = describeBand(period);
    if (!text) continue;
    const isStopped = period.faults.some((name) => STOPPED_CONDITIONS.includes(name));
    const hasRole = period.role && !period.is_from_before_restart && !isStopped;
    const fill = hasRole
      ? `hsl(${ROLE_HUES[roles.indexOf(period.role) % ROLE_HUES.length]} 70% 50%)`
      : "transparent";
    const attributes = { class: isStopped ? "period stopped" : "period", y, height: 15, fill };
    const bounds = drawInterval(drawing, period, attributes, `${period.node}: ${text}`);
    if (bounds) labels.place(text, 0, y + 8, bounds, "plain");
  }
  for (const period of shown.filter((period) => period.faults.length)) {
    const attributes = { class: "affected", y: findLane(drawing, period.node).y + 14, height: 2 };
    drawInterval(drawing, period, attributes, `${period.node}: ${period.faults.join(", ")}`);
  }
  if (!listsLogs(scene)) return;
  logs.forEach((line, index) => {
    if (line.time < view[0] || line.time > view[1] || scene.foldedNodes.has(line.node)) return;
    const y = findLane(drawing, line.node).y - 5;
    const tick = addSvg(shapes, "rect", {
      class: "log",
      x: x(line.time) - 1,
      y,
      width: 3,
      height: 5,
      "data-event": `log-${index}`,
    });
    addSvg(tick, "title", {}, line.text);
  });
}

/**
 * Draw the events that have no duration, and ring the selected one.
 *
 * @param {Drawing} drawing
 */
function drawPoints(drawing) {
  const { scene, shapes, labels, view, x, left, right, height } = drawing;
  const visible = scene.events.filter((event) => view[0] <= event.time && event.time <= view[1]);
  // The selected event comes first, so that a neighbor's label does not take its place.
  for (const event of new Set([
    ...visible.filter((event) => event === scene.selected),
    ...visible,
  ])) {
    const cx = x(event.time);
    if (event.kind === "failure") {
      addSvg(shapes, "line", {
        class: "failure",
        x1: cx,
        x2: cx,
        y1: AXIS_HEIGHT,
        y2: height,
        "data-event": event.id,
      });
    }
    const isSelected = event === scene.selected;
    const isPoint =
      event.kind === "mark" || (event.kind === "step" && visible.length < MAX_DRAWN_EVENTS);
    if (!event.lane || event.kind === "op" || !(isPoint || isSelected)) continue;
    const lane = findLane(drawing, event.lane);
    const isProblem = classifyEvent(scene, event) === "problem";
    const className = `point ${classifyEvent(scene, event)} ${isSelected ? "selected" : ""}`;
    const point = addSvg(shapes, "circle", {
      class: className,
      cx,
      cy: lane.y,
      r: isSelected ? 5 : 3,
      "data-event": event.id,
    });
    addSvg(point, "title", {}, `${event.lane} ${event.text}`);
    const number =
      event.kind === "step" ? (scene.anomaly?.steps.indexOf(event.index) ?? -1) + 1 : 0;
    const hasArrow = event.kind === "step" && scene.run.getInput(event.index);
    if (number) {
      labels.place(`step ${number}`, cx - 42, lane.y - 9, [left, right], "strong", event.id);
    } else if (isPoint && !hasArrow && lane.kind !== "other") {
      labels.place(
        event.text,
        cx,
        lane.y - 12,
        [Math.max(left, Math.min(cx, right - 170)), Math.min(cx + 170, right)],
        isProblem ? "strong bad" : "soft",
        event.id,
      );
    }
  }
}
