// Merge everything that happened into one list of events.

const MAX_INSTANT_INJECTION = 1e6; // The simulator takes this long for any fault.

/**
 * @param {EventKind} kind
 * @param {number} index
 * @param {number} time
 * @param {string} lane
 * @param {string} text
 * @returns {RunEvent}
 */
function makeEvent(kind, index, time, lane, text, detail = "") {
  return { id: `${kind}-${index}`, kind, index, time, lane, text, detail };
}

/**
 * Return all events in time order. Among simultaneous ones, causes come before their effects.
 *
 * @param {Run} run
 * @returns {RunEvent[]}
 */
function listEvents(run) {
  const { faults, marks, ops, logs, anomalies } = run.data;
  /** @type {RunEvent[]} */
  const events = [];
  faults.forEach((fault, index) => {
    if (fault.start - fault.requested > MAX_INSTANT_INJECTION) {
      events.push(makeEvent("injection", index, fault.requested, "", `Injecting: ${fault.label}`));
    }
    events.push(makeEvent("fault", index, fault.start, "", `Fault: ${fault.label}`));
    if (fault.is_healed)
      events.push(makeEvent("heal", index, fault.end, "", `Ended: ${fault.label}`));
  });
  run.steps.forEach((_, index) => events.push(describeStep(run, index)));
  run.messages.forEach((message, index) => {
    if (run.receivingSteps.has(index)) return;
    const [source, target] = run.getEndpoints(index);
    const text = `${message.type} to ${target}: ${describeOutcome(message)}`;
    events.push(makeEvent("message", index, message.sent, source, text, message.text));
  });
  events.push(...listRoleChanges(run.data.periods));
  marks.forEach((mark, index) =>
    events.push(makeEvent("mark", index, mark.time, mark.lane, mark.text)),
  );
  logs.forEach((line, index) =>
    events.push(makeEvent("log", index, line.time, line.node, line.text)),
  );
  for (const op of ops) {
    const detail = [op.facts.key && `key ${op.facts.key}`, op.node && `through ${op.node}`];
    events.push(
      makeEvent("op", op.index, op.end, op.process, op.text, detail.filter(Boolean).join(", ")),
    );
  }

  anomalies.forEach((anomaly, index) => {
    if (anomaly.violating_op === null) {
      events.push(
        makeEvent("failure", index, anomaly.stuck_at ?? anomaly.time, anomaly.node, anomaly.title),
      );
    }
  });
  return events.sort((a, b) => a.time - b.time);
}

/**
 * @param {Run} run
 * @param {number} index
 */
function describeStep(run, index) {
  const step = run.steps[index];
  const lane = run.getStepLane(index);
  if (step.message === undefined)
    return makeEvent("step", index, step.time, lane, step.input ?? "");
  const message = run.messages[step.message];
  const [source] = run.getEndpoints(step.message);
  return makeEvent(
    "step",
    index,
    step.time,
    lane,
    `gets ${message.type} from ${source}`,
    message.text,
  );
}

/** @param {Period[]} periods */
function listRoleChanges(periods) {
  /** @type {RunEvent[]} */
  const events = [];
  periods.forEach((period, index) => {
    const previous = periods[index - 1];
    const role = describeRole(period);
    // The periods of a long run can have gaps, after which the time of the change is not known.
    const follows = previous?.node === period.node && previous.end === period.start;
    const isNew = period.start === 0 || (follows && describeRole(previous) !== role);
    if (role && isNew && !period.is_from_before_restart) {
      events.push(makeEvent("role", index, period.start, period.node, `role: ${role}`));
    }
  });
  return events;
}

/** @param {Period} period */
function describeRole(period) {
  const role = period.epoch ? `${period.role} as of epoch ${period.epoch}` : period.role;
  return period.is_from_before_restart ? `was ${role}` : role;
}

/** @param {Message} message */
function describeOutcome(message) {
  if (message.outcome === "unknown") return "arrival not recorded";
  if (message.outcome === "dropped")
    return message.reason ? `dropped (${message.reason})` : "dropped";
  return `received after ${formatDuration((message.received ?? message.sent) - message.sent)}`;
}

/**
 * Describe how a step changed its node's named fields, as in "commit 3 → 4".
 *
 * @param {Run} run
 * @param {number} index
 */
function describeStateChanges(run, index) {
  const changes = [...(run.stateChanges.get(index) ?? [])];
  return changes.map(([name, [before, after]]) => `${name}: ${before} → ${after}`).join("; ");
}

/**
 * Describe what a step sent, as in "sends Vote to n2, n3".
 *
 * @param {Run} run
 * @param {number} index
 */
function describeSends(run, index) {
  /** @type {Map<string, string[]>} */
  const targets = new Map();
  for (const sent of run.sentMessages.get(index) ?? []) {
    addToGroup(targets, run.messages[sent].type, run.getEndpoints(sent)[1]);
  }
  const parts = [...targets].map(([type, names]) => `${type} to ${[...new Set(names)].join(", ")}`);
  return parts.length ? `sends ${parts.join("; ")}` : "";
}
