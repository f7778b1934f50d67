// Follow one operation's messages along the recorded links between steps.

/**
 * Return the index of the operation on which a page without anomalies opens, or -1.
 *
 * @param {Run} run
 */
function findWatchedOp(run) {
  const index = run.data.recording.watched_op ?? -1;
  return run.recordedOps.has(index) ? index : -1;
}

/**
 * Return the steps and messages that an operation caused, or that led to its result.
 *
 * Acknowledgments can outlast the operation. Under load they never end, because each causes another
 * message, so only one more step of each node is followed after the result.
 *
 * @param {Run} run
 * @param {Operation} op
 */
function followOperation(run, op) {
  /** @param {number} index */
  const isOtherProcess = (index) =>
    !run.nodes.has(run.steps[index].node) && !isOwnClientStep(run, op, index);
  const causes = findOperationSteps(run, op);
  /** @type {Set<number>} */
  const steps = new Set();
  /** @type {Set<number>} */
  const messages = new Set();
  /** @type {Set<string>} */
  const finishedNodes = new Set();

  run.steps.forEach((step, index) => {
    if (isOtherProcess(index) || finishedNodes.has(step.node)) return;
    const isEffect = steps.has(run.getInput(index)?.sending_step ?? -1);
    // The client's own timers begin its retries.
    const isRetry =
      !run.nodes.has(step.node) && step.message === undefined && run.sentMessages.has(index);
    if (!isEffect && !isRetry && !causes.has(index)) return;
    steps.add(index);
    if (step.time > op.end) finishedNodes.add(step.node);
    if (step.message !== undefined) messages.add(step.message);
    for (const sent of run.sentMessages.get(index) ?? []) {
      const [, target] = run.getEndpoints(sent);
      const isRelevant = run.nodes.has(target) || target === op.process;
      if (isRelevant && !run.receivingSteps.has(sent)) messages.add(sent);
    }
  });
  return { steps, messages };
}

/**
 * Return whether a client took a step on behalf of an operation.
 *
 * @param {Run} run
 * @param {Operation} op
 * @param {number} index
 */
function isOwnClientStep(run, op, index) {
  const { time, invoked, completed } = run.steps[index];
  if (invoked !== undefined) return invoked === op.index;
  if (completed) return completed.includes(op.index);
  return op.start <= time && time <= op.end && run.getStepLane(index) === op.process;
}
