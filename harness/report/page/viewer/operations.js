// Draw the clients' operations, and a partial linearization of them.

/** @param {Drawing} drawing */
function drawOperations(drawing) {
  const { scene, labels, lanes, height } = drawing;
  const { run, settings, mainOps, anomaly } = scene;
  const main = listOps(run, new Set([anomaly?.violating_op ?? -1, ...mainOps]));
  for (const op of main) drawOperation(drawing, op, true);
  for (const op of scene.otherOps) drawOperation(drawing, op, false);
  for (const period of anomaly?.client_periods ?? []) {
    const { y } = findLane(drawing, period.process);
    const attributes = { class: "period stopped", y: y + 10, height: 14 };
    const bounds = drawInterval(drawing, period, attributes, `${period.process}: ${period.label}`);
    if (bounds) {
      labels.place(period.label, bounds[0], y + 17, [drawing.left, drawing.right], "plain strong");
    }
  }
  if (!settings.allOps) return;
  const first = [...lanes.values()].find(
    (lane) => lane.kind === "other" && lane.label !== OTHER_CLIENTS,
  );
  const top = first?.top ?? height - 16;
  for (const [start, end] of run.data.op_gaps) {
    const bounds = drawInterval(
      drawing,
      { start, end },
      { class: "gap", y: top, height: height - top },
    );
    if (bounds) labels.place("omitted from this page", 0, top + 9, bounds, "soft");
  }
}

/**
 * @param {Drawing} drawing
 * @param {Operation} op
 * @param {boolean} isMain Whether it belongs to the anomaly, so that it needs a label.
 */
function drawOperation(drawing, op, isMain) {
  const { scene, labels, left, right } = drawing;
  const { y } = findLane(drawing, op.process);
  const id = `op-${op.index}`;
  const isViolation = op.index === scene.anomaly?.violating_op;
  const classes = ["op", op.outcome];
  if (isMain) classes.push("main");
  if (isViolation) classes.push("violation");
  if (id === scene.selected.id) classes.push("selected");
  if (isMain && op.outcome === "info") {
    const rest = { start: op.end, end: scene.run.data.end };
    drawInterval(
      drawing,
      rest,
      { class: "op info", y: y - 2, height: 4 },
      "It may still take effect.",
    );
  }
  const size = isMain ? 16 : 13;
  const attributes = {
    class: classes.join(" "),
    y: y - size / 2,
    height: size,
    rx: 3,
    "data-event": id,
  };
  const bounds = drawInterval(drawing, op, attributes, `${op.process}: ${op.text}`);
  if (!bounds) return;

  const name = scene.anomaly?.op_names[op.index];
  const route = isMain && op.node && !scene.run.messages.length ? ` (${op.node})` : "";
  const label = scene.anomaly?.op_texts[op.index] ?? op.text;
  const text = (name ? `${name}: ${label}` : label) + route;
  const room = bounds[1] - bounds[0];
  if (!isMain) {
    if (room > 50) labels.place(text, 0, y, bounds, "on-color");
  } else if (labels.measure(text, "strong") <= room) {
    labels.place(text, 0, y, bounds, "on-color strong");
  } else {
    const style = isViolation ? "strong bad" : "strong";
    const starts = [bounds[0] - 3, bounds[1] + 3 - labels.measure(text, style)];
    const isAbove = starts.some((start) =>
      labels.place(text, start, y - 16, [left, right], style, id),
    );
    if (!isAbove) labels.place(name ?? text, 0, y, bounds, "on-color strong");
  }
}

/**
 * Return the model's states over time, and the point at which no operation can come next.
 *
 * @param {Run} run
 * @param {Linearization} linearization
 */
function listModelStates(run, { start, steps, illegal_next_ops: illegalOps }) {
  const states = [{ start: 0, end: run.data.end, text: start }];
  for (const step of steps) {
    const last = states[states.length - 1];
    if (step.after === last.text) continue;
    last.end = step.point;
    states.push({ start: step.point, end: run.data.end, text: step.after });
  }
  const op = run.ops.get(illegalOps[0]?.[0]);
  if (!op) return { states, stop: undefined };
  const earliest = Math.max(op.start, steps.at(-1)?.point ?? 0);
  const point = (earliest + Math.max(op.end, earliest)) / 2;
  states[states.length - 1].end = point;
  return { states, stop: { op: op.index, point, reason: illegalOps[0][1] } };
}

/**
 * @param {Drawing} drawing
 * @param {Linearization} linearization
 */
function drawLinearization(drawing, linearization) {
  const { scene, shapes, labels, x, left, right } = drawing;
  const { y } = findLane(drawing, MODEL_LANE);
  const { states, stop } = listModelStates(scene.run, linearization);
  for (const state of states) {
    const bounds = drawInterval(
      drawing,
      state,
      { class: "model-state", y: y - 9, height: 18, rx: 3 },
      state.text,
    );
    if (bounds) labels.place(state.text, 0, y, bounds, "strong");
  }
  const points = [...linearization.steps, ...(stop ? [stop] : [])].map((step) => {
    const [op] = listOps(scene.run, [step.op]);
    return [x(step.point), findLane(drawing, op.process).y + 13];
  });
  addSvg(shapes, "polyline", { class: "order", points: points.join(" ") });
  for (const [cx, cy] of points.slice(0, linearization.steps.length)) {
    addSvg(shapes, "circle", { class: "order-point", cx, cy, r: 4 });
  }
  if (!stop) return;
  const [stopX, stopY] = points[points.length - 1];
  drawCross(shapes, stopX, stopY);
  if (left <= stopX && stopX <= right)
    labels.place(stop.reason, stopX, y + 19, [left, right], "strong bad");
}
