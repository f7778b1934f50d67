// Decide which events concern an anomaly. This follows recorded links, and knows no protocol.

const MAX_CAUSAL_DEPTH = 12; // Under load, every acknowledgment causes another message.
const MAX_FOLLOWED_OPS = 6;
const COMFORTABLE_WIDTH = 55; // In positions of a TimeScale: about 40 events.
const MIN_WIDTH = 8;

/**
 * Return the steps that an operation caused, or that led to its result, while it was pending.
 *
 * @param {Run} run
 * @param {Operation} op
 */
function findOperationSteps(run, op) {
  /** @type {Set<number>} */
  const found = new Set();
  /** @param {number} index */
  const isPending = (index) =>
    op.start <= run.steps[index]?.time && run.steps[index].time <= op.end;

  let effects = [run.steps.findIndex((step) => step.invoked === op.index)].filter(isPending);
  let cause = run.steps.findIndex((step) => step.completed?.includes(op.index));
  for (let depth = 0; depth < MAX_CAUSAL_DEPTH; depth++) {
    for (const index of effects) found.add(index);
    effects = effects
      .flatMap((index) => run.sentMessages.get(index) ?? [])
      .map((message) => run.receivingSteps.get(message) ?? -1)
      .filter((index) => isPending(index) && run.nodes.has(run.steps[index].node));
    if (isPending(cause)) {
      found.add(cause);
      cause = run.getInput(cause)?.sending_step ?? -1;
    }
  }
  return found;
}

/**
 * Return the steps and messages of an anomaly's latest operations, the ranked steps, and those
 * that set the fields of the node on which the page opens. If the operations have messages, all
 * others are only context. A violated rule has just those of its diagram.
 *
 * @param {Run} run
 * @param {Anomaly | undefined} anomaly
 */
function findRelatedEvents(run, anomaly) {
  if (anomaly?.steps.length) {
    const steps = new Set(anomaly.steps.filter((index) => index >= 0));
    return { steps, messages: new Set(anomaly.messages), contextMessages: new Set() };
  }
  const indices = [anomaly?.violating_op ?? -1, ...(anomaly?.ops.slice(-MAX_FOLLOWED_OPS) ?? [])];
  const steps = new Set(listOps(run, indices).flatMap((op) => [...findOperationSteps(run, op)]));
  const opMessages = new Set(listStepMessages(run, steps));
  // One step may answer many clients, so a reply is shown only with the step that received it.
  const messages = new Set(
    [...opMessages].filter((index) => {
      const { target, outcome } = run.messages[index];
      return run.nodes.has(target) || outcome === "dropped";
    }),
  );
  const first =
    anomaly && run.findEvent(chooseFirstEventId(run, run.data.anomalies.indexOf(anomaly)));
  if (first?.kind === "step") {
    for (const index of run.findFieldOrigins(first.lane, first).values()) steps.add(index);
  }
  if (anomaly?.stuck_at && isStuckStateRecorded(run, anomaly)) {
    for (const index of findLatestMessages(run, anomaly.time, anomaly.stuck_at)) {
      messages.add(index);
      const step = run.receivingSteps.get(index);
      if (step !== undefined) steps.add(step);
    }
  }
  run.steps.forEach((step, index) => {
    if (step.rank && anomaly === run.data.anomalies[0]) steps.add(index);
    if (steps.has(index) && step.message !== undefined) messages.add(step.message);
  });
  const context = [...messages].filter((index) => opMessages.size && !opMessages.has(index));
  return { steps, messages, contextMessages: new Set(context) };
}

/**
 * @param {Run} run
 * @param {Anomaly | undefined} anomaly
 */
function isStuckStateRecorded(run, anomaly) {
  const time = anomaly?.stuck_at ?? null;
  return time !== null && run.isRecorded(time, time);
}

/**
 * Return the last message of each type on each link between replicas. A stuck system repeats them.
 *
 * @param {Run} run
 * @param {number} start
 * @param {number} end
 */
function findLatestMessages(run, start, end) {
  /** @type {Map<string, number>} */
  const latest = new Map();
  run.messages.forEach(({ source, target, type, sent }, index) => {
    if (sent < start || sent > end || !run.isRecorded(sent, end)) return;
    if (isReplica(run, source) && isReplica(run, target)) {
      latest.set(`${source} ${target} ${type}`, index);
    }
  });
  return latest.values();
}

/**
 * @param {Run} run
 * @param {Iterable<number>} indices
 */
function listOps(run, indices) {
  return [...indices].flatMap((index) => run.ops.get(index) ?? []);
}

/**
 * Return the messages that some steps handled or sent.
 *
 * @param {Run} run
 * @param {Iterable<number>} steps
 */
function listStepMessages(run, steps) {
  return [...steps].flatMap((index) =>
    (run.sentMessages.get(index) ?? []).concat(run.steps[index].message ?? []),
  );
}

/**
 * @param {Run} run
 * @param {RunEvent} event
 */
function listEventMessages(run, event) {
  if (event.kind === "step") return listStepMessages(run, [event.index]);
  if (event.kind === "message") return [event.index];
  const op = event.kind === "op" && run.ops.get(event.index);
  return op ? listStepMessages(run, findOperationSteps(run, op)) : [];
}

/**
 * Choose the event to open on: the step that broke an invariant or sent the wrong result, if known.
 *
 * @param {Run} run
 * @param {number} anomalyIndex
 */
function chooseFirstEventId(run, anomalyIndex) {
  const anomaly = run.data.anomalies[anomalyIndex];
  if (!anomaly && findWatchedOp(run) >= 0) return `op-${findWatchedOp(run)}`;
  if (!anomaly) return run.data.faults.length ? "fault-0" : "time-0";
  const culprit = run.steps.findIndex((step) => step.rank === 1 && run.nodes.has(step.node));
  if (anomalyIndex === 0 && run.steps[culprit]?.time <= anomaly.time) return `step-${culprit}`;
  const op = anomaly.violating_op;
  if (op === null) return `failure-${anomalyIndex}`;
  const reply = run.getInput(run.steps.findIndex((step) => step.completed?.includes(op)));
  return reply?.sending_step === undefined ? `op-${op}` : `step-${reply.sending_step}`;
}

/**
 * Return the other operations on an anomaly's keys that overlap its time span.
 *
 * @param {Run} run
 * @param {Anomaly | undefined} anomaly
 */
function findBystanders(run, anomaly) {
  const ops = listOps(run, anomaly?.ops ?? []);
  const keys = new Set(ops.map((op) => op.facts.key));
  const start = Math.min(...ops.map((op) => op.start));
  const end = Math.max(...ops.map((op) => op.end));
  return run.data.ops.filter((op) => keys.has(op.facts.key) && op.start <= end && op.end >= start);
}

/**
 * @param {Run} run
 * @param {Settings} settings Must select an existing event.
 * @returns {Scene}
 */
function buildScene(run, settings) {
  const anomaly = run.data.anomalies.at(settings.anomaly - 1);
  const linearization = anomaly?.linearizations[settings.order - 1];
  const selected = /** @type {RunEvent} */ (run.findEvent(settings.select));
  const followed = run.ops.get(settings.follow);
  const mainOps = new Set(anomaly?.ops);
  if (followed) mainOps.add(followed.index);
  for (const step of linearization?.steps ?? []) mainOps.add(step.op);
  for (const [op] of linearization?.illegal_next_ops.slice(0, 1) ?? []) mainOps.add(op);
  if (selected.kind === "op" && !settings.allOps) mainOps.add(selected.index);

  let otherOps = followed || linearization ? [] : findBystanders(run, anomaly);
  if (settings.allOps) otherOps = run.data.ops;

  const related = followed
    ? { ...followOperation(run, followed), contextMessages: new Set() }
    : findRelatedEvents(run, anomaly);
  const showsAll = settings.allMessages || !run.steps.length;
  const { steps, messages } = showsAll
    ? { steps: new Set(run.steps.keys()), messages: new Set(run.messages.keys()) }
    : related;
  const isFollowedSelected = selected.id === `op-${settings.follow}`;
  const selectedMessages = new Set(
    isFollowedSelected ? related.messages : listEventMessages(run, selected),
  );
  const processes = new Set(listOps(run, mainOps).map((op) => op.process));

  /** @param {RunEvent} event */
  function isShown(event) {
    switch (event.kind) {
      case "step":
        // Most steps of a client only repeat its operations.
        return (
          steps.has(event.index) &&
          (showsAll ||
            run.nodes.has(event.lane) ||
            Boolean(anomaly?.steps.includes(event.index)) ||
            Boolean(run.steps[event.index].note))
        );
      case "message":
        return messages.has(event.index);
      case "op":
        return settings.allOps || mainOps.has(event.index);
      case "mark":
        return (
          settings.allOps ||
          run.nodes.has(event.lane) ||
          processes.has(event.lane) ||
          Boolean(anomaly?.observations.includes(run.data.marks[event.index].index ?? -1))
        );
      case "failure":
        return (
          run.data.anomalies[event.index] === anomaly ||
          run.data.anomalies[event.index].stuck_at === null
        );
      case "role":
        if (anomaly?.steps.length && !settings.allMessages && !followed) return false;
        return !followed || (followed.start <= event.time && event.time <= followed.end);
      default:
        return event.kind !== "log";
    }
  }
  const events = run.events.filter((event) => event === selected || isShown(event));

  const times = events.map((event) => event.time);
  for (const op of listOps(run, settings.allOps ? run.ops.keys() : mainOps)) times.push(op.start);
  for (const period of anomaly?.client_periods ?? []) times.push(period.start, period.end);
  for (const index of selectedMessages) messages.add(index);
  for (const index of messages) {
    const { sent, received } = run.messages[index];
    times.push(sent, received ?? sent);
  }
  /** @type {Span} */
  let span = [0, Infinity];
  if (mainOps.size && !followed && !showsAll) {
    // In a run with many faults, every node takes part at some time.
    const opTimes = listOps(run, mainOps).flatMap((op) => [op.start, op.end]);
    span = [Math.min(selected.time, ...opTimes), Math.max(selected.time, ...opTimes)];
  }
  const activeLanes = findActiveLanes(run, messages, events, span);
  const canFold = messages.size > 0 && !settings.allNodes;
  const foldedNodes = new Set(canFold ? findIdleNodes(run, activeLanes, selected) : []);
  const scale = new TimeScale(settings.toScale ? [] : times, run.data.end);
  return {
    run,
    settings,
    anomaly,
    linearization,
    followed,
    selected,
    mainOps,
    otherOps: otherOps.filter((op) => !mainOps.has(op.index)),
    steps,
    messages,
    selectedMessages,
    contextMessages: showsAll ? new Set() : related.contextMessages,
    events,
    activeLanes,
    foldedNodes,
    scale,
  };
}

/**
 * Return a view of the followed operation, of the counterexample, or else of the events before the selected one.
 *
 * @param {Scene} scene
 * @returns {Span}
 */
function chooseView({ run, settings, anomaly, followed, selected, mainOps, steps, scale }) {
  /** @param {number[]} times */
  function fit(times) {
    /** @type {Span} */
    const span = [Math.min(...times), Math.max(...times)];
    const width = Math.max(scale.measure(span) * 1.14, settings.toScale ? 0 : MIN_WIDTH);
    return scale.placeView(scale.getTimeAt(span, 0.5), width, 0.47);
  }

  if (followed) {
    const stepTimes = [...followOperation(run, followed).steps].map(
      (index) => run.steps[index].time,
    );
    return fit([followed.start, followed.end, ...stepTimes]);
  }
  if (anomaly?.steps.length && !settings.allMessages && !settings.allOps) {
    return fit([selected.time, ...[...steps].map((index) => run.steps[index].time)]);
  }
  if (settings.toScale && !mainOps.size) return [0, run.data.end];
  if (!settings.toScale && (!mainOps.size || settings.allMessages || settings.allOps)) {
    return scale.placeView(selected.time, COMFORTABLE_WIDTH, 0.75);
  }
  return fit([selected.time, ...listOps(run, mainOps).flatMap((op) => [op.start, op.end])]);
}
