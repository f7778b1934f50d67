// Arrange the timeline's rows: faults, the anomaly's processes, nodes, and then other processes.

const AXIS_HEIGHT = 18;
const FAULT_ROW_HEIGHT = 18;
const IDLE_NODE_HEIGHT = 23;
const OTHER_CLIENTS = "other processes";
const MODEL_LANE = "order's state";

/**
 * Put intervals into as few rows as possible.
 *
 * @template {{start: number, end: number}} T
 * @param {T[]} intervals Sorted by their start.
 */
function packIntoRows(intervals) {
  /** @type {T[][]} */
  const rows = [];
  for (const interval of intervals) {
    const free = rows.find((row) => row[row.length - 1].end <= interval.start);
    if (free) free.push(interval);
    else rows.push([interval]);
  }
  return rows;
}

/**
 * Return the lifetime of each process that has one of some operations.
 *
 * @param {Operation[]} ops In order of invocation.
 */
function listProcesses(ops) {
  /** @type {Map<string, {name: string, start: number, end: number}>} */
  const processes = new Map();
  for (const op of ops) {
    const start = processes.get(op.process)?.start ?? op.start;
    processes.set(op.process, { name: op.process, start, end: op.end });
  }
  return [...processes.values()];
}

/**
 * Return the lanes with a message, step or mark. Managers and the like count only during `span`.
 *
 * @param {Run} run
 * @param {Set<number>} messages
 * @param {RunEvent[]} events
 * @param {Span} span
 */
function findActiveLanes(run, messages, events, span) {
  /** @type {Set<string>} */
  const active = new Set();
  /** @type {(lane: string, start: number, end: number) => void} */
  const add = (lane, start, end) => {
    const canFold = run.nodes.has(lane) && !isReplica(run, lane);
    if (!canFold || (start <= span[1] && end >= span[0])) active.add(lane);
  };
  for (const index of messages) {
    const { sent, received, sending_step } = run.messages[index];
    const start = run.steps[sending_step ?? -1]?.time ?? sent;
    for (const lane of run.getEndpoints(index)) add(lane, start, received ?? sent);
  }
  for (const event of events) {
    if (event.kind === "step" || event.kind === "mark") add(event.lane, event.time, event.time);
  }
  return active;
}

/** @param {string} node */
function getNodeKind(node) {
  return node.replace(/\d+$/, "");
}

/**
 * Return whether a node is of the kind that the page lists first, and not a manager, for example.
 *
 * @param {Run} run
 * @param {string} node
 */
function isReplica(run, node) {
  return run.nodes.has(node) && getNodeKind(node) === getNodeKind(run.data.nodes[0]);
}

/**
 * Return the nodes to fold: those without events, and without a fault at the selected time.
 *
 * Replicas are never folded, because one that took no part is often the cause of an anomaly.
 *
 * @param {Run} run
 * @param {Set<string>} activeLanes
 * @param {RunEvent} selected
 */
function findIdleNodes(run, activeLanes, selected) {
  const idle = run.data.nodes.filter((node) => {
    if (isReplica(run, node) || activeLanes.has(node) || node === selected.lane) return false;
    return !run.findPeriod(node, selected.time)?.faults.length;
  });
  return idle.length > 1 ? idle : [];
}

/**
 * Give each node and process a lane. Nodes with messages share the height that is left over.
 *
 * @param {Scene} scene
 * @param {number} top
 * @param {number} preferredHeight
 */
function layOutLanes(
  {
    run,
    anomaly,
    linearization,
    mainOps,
    otherOps,
    messages,
    events,
    activeLanes: active,
    foldedNodes,
  },
  top,
  preferredHeight,
) {
  const main = new Set(listOps(run, mainOps).map((op) => op.process));
  const others = listProcesses(otherOps.filter((op) => !main.has(op.process)));
  const otherRows = packIntoRows(others).sort(([a], [b]) =>
    a.name.localeCompare(b.name, "en", { numeric: true }),
  );
  const known = new Set(["", ...main, ...run.nodes, ...others.map((process) => process.name)]);
  const hasOtherClients = [...active, ...events.map((event) => event.lane)].some(
    (name) => !known.has(name),
  );

  /** @type {Map<string, Lane>} */
  const lanes = new Map();
  let bottom = top;
  /** @type {(names: string[], kind: string, height: number, offset: number) => void} */
  const addLane = (names, kind, height, offset) => {
    const label = names.length > 1 ? `${names[0]}, …` : names[0];
    const lane = { label, kind, top: bottom, height, y: bottom + offset };
    for (const name of names) lanes.set(name, lane);
    bottom += height;
  };

  if (linearization) addLane([MODEL_LANE], "model", 40, 12);
  for (const name of main) {
    const hasPeriod = anomaly?.client_periods.some((period) => period.process === name);
    addLane([name], "process", hasPeriod ? 50 : linearization ? 44 : 34, 24);
  }
  if (hasOtherClients) addLane([OTHER_CLIENTS], "other", 16, 8);
  const activeCount = run.data.nodes.filter((name) => active.has(name)).length;
  const idleHeight = (run.nodes.size - foldedNodes.size - activeCount) * IDLE_NODE_HEIGHT;
  const foldedHeight = foldedNodes.size ? IDLE_NODE_HEIGHT : 0;
  const leftOver = preferredHeight - bottom - idleHeight - foldedHeight - otherRows.length * 16 - 2;
  const activeHeight = clamp(Math.floor(leftOver / activeCount), 29, messages.size ? 90 : 40);
  for (const name of run.nodes) {
    if (foldedNodes.has(name)) continue;
    const height = active.has(name) ? activeHeight : IDLE_NODE_HEIGHT;
    addLane([name], "node", height, height - 16);
  }
  if (foldedNodes.size) addLane([...foldedNodes], "folded", foldedHeight, 12);
  for (const row of otherRows) {
    addLane(
      row.map((process) => process.name),
      "other",
      16,
      9,
    );
  }
  return { lanes, bottom };
}

/**
 * @param {Drawing} drawing
 * @param {string} name
 */
function findLane({ lanes }, name) {
  return /** @type {Lane} */ (lanes.get(name) ?? lanes.get(OTHER_CLIENTS));
}
