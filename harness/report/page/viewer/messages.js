// Draw each message as an arrow. Only a delivered message reaches its receiver's lane.

/**
 * Draw the messages in view, and return false if there are too many.
 *
 * @param {Drawing} drawing
 */
function drawMessages(drawing) {
  const { scene, view } = drawing;
  const { run, selectedMessages } = scene;
  const isWatching = !scene.anomaly && run.steps.length > 0;
  if (scene.settings.allMessages || scene.followed || isWatching) drawUnrecordedIntervals(drawing);
  const visible = [...scene.messages].filter((index) => {
    const { sent, received } = run.messages[index];
    return sent <= view[1] && (received ?? sent) >= view[0];
  });
  if (visible.length > MAX_DRAWN_EVENTS) return false;
  const selected = visible.filter((index) => selectedMessages.has(index));
  const dropped = visible.filter((index) => run.messages[index].outcome === "dropped");
  const main = visible.filter((index) => !scene.contextMessages.has(index));
  // The first ones are most likely to find room for a label.
  const ordered = [...new Set([...selected, ...dropped, ...main, ...visible])];
  const lines = ordered.map((index) => drawMessage(drawing, index));
  ordered.forEach((index, position) => labelMessage(drawing, index, lines[position]));
  return true;
}

/** @param {Drawing} drawing */
function drawUnrecordedIntervals(drawing) {
  const { windows, data } = drawing.scene.run;
  const top = drawing.lanes.get(data.nodes[0])?.top ?? AXIS_HEIGHT;
  const edges = [0, ...windows.flat(), data.end];
  for (let i = 0; i < edges.length; i += 2) {
    const interval = { start: edges[i], end: edges[i + 1] };
    const bounds = drawInterval(drawing, interval, {
      class: "gap",
      y: top,
      height: drawing.height - top,
    });
    if (bounds) drawing.labels.place("not recorded", 0, top + 4, bounds, "soft");
  }
}

/**
 * Draw an arrow, and return the coordinates of its ends.
 *
 * @param {Drawing} drawing
 * @param {number} index
 */
function drawMessage(drawing, index) {
  const { scene, shapes, x } = drawing;
  const message = scene.run.messages[index];
  const [source, target] = scene.run.getEndpoints(index);
  const from = findLane(drawing, source);
  const to = findLane(drawing, target);
  const direction = to.y >= from.y ? 1 : -1;
  const x1 = x(message.sent);
  const y1 = from.kind === "process" ? from.y + 8 * direction : from.y;
  let x2 = x1 + 12;
  let y2 = to.y - (direction > 0 ? 8 : -20);
  if (message.outcome === "delivered") {
    x2 = x(message.received ?? message.sent);
    y2 = to.kind === "process" ? to.y - 8 * direction : to.y;
  }

  const isSelected = scene.selectedMessages.has(index);
  const group = addSvg(shapes, "g", {
    class: `arrow ${message.outcome} ${isSelected ? "selected" : ""}`,
    "data-event": scene.run.getMessageEventId(index),
    "data-message": index,
  });
  group.classList.toggle("context", !isSelected && scene.contextMessages.has(index));
  addSvg(
    group,
    "title",
    {},
    `${source} → ${target}: ${message.type} ${message.text}; ${describeOutcome(message)}`,
  );
  addSvg(group, "line", { x1, y1, x2, y2 });
  addSvg(group, "line", { class: "hit-area", x1, y1, x2, y2 });
  const sender = scene.run.steps[message.sending_step ?? -1];
  if (sender && sender.time < message.sent) {
    // The message waited in its sender, usually for a disk write.
    addSvg(group, "path", { class: "wait", d: `M${x(sender.time)},${y1} H${x1}` });
  }
  if (message.outcome === "dropped") {
    drawCross(group, x2, y2);
    drawing.labels.reserve(x2, y2);
  }
  if (message.outcome === "delivered") {
    const degrees = (Math.atan2(y2 - y1, x2 - x1) * 180) / Math.PI;
    addSvg(group, "path", {
      class: "head",
      d: "M-2,0 l-7,-3 v6 z",
      transform: `translate(${x2} ${y2}) rotate(${degrees})`,
    });
  }
  return [x1, y1, x2, y2];
}

/**
 * @param {Drawing} drawing
 * @param {number} index
 * @param {number[]} line
 */
function labelMessage({ scene, labels, lanes, left, right }, index, [x1, y1, x2, y2]) {
  const message = scene.run.messages[index];
  const id = scene.run.getMessageEventId(index);
  if (message.outcome === "dropped") {
    const text = `${message.type} ${describeOutcome(message)}`;
    const starts = [x2 + 7, x2 - 7 - labels.measure(text, "bad")];
    for (const y of [y2, y2 - LABEL_HEIGHT]) {
      if (starts.some((start) => labels.place(text, start, y, [left, right], "bad", id))) break;
    }
    return;
  }
  const style = scene.selectedMessages.has(index) ? "strong accent" : "soft";
  const halfWidth = labels.measure(message.type, style) / 2;
  // The room above each node's line is free of bars and bands.
  for (const lane of lanes.values()) {
    if (lane.kind !== "node") continue;
    for (let y = lane.top + 6; y <= lane.y - 5; y += LABEL_HEIGHT) {
      const fraction = (y - y1) / (y2 - y1);
      const center = x1 + fraction * (x2 - x1);
      const isOnArrow = 0 < fraction && fraction < 1 && left <= center && center <= right;
      if (isOnArrow && labels.place(message.type, center - halfWidth, y, [left, right], style, id))
        return;
    }
  }
}

/**
 * @param {SVGElement} parent
 * @param {number} x
 * @param {number} y
 */
function drawCross(parent, x, y) {
  addSvg(parent, "path", { class: "cross", d: `M${x - 4},${y - 4} l8,8 m0,-8 l-8,8` });
}
