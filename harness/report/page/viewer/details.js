// Describe the selected event, with links to its causes and effects.

const OUTCOME_TEXT = new Map([
  ["ok", "succeeded"],
  ["fail", "failed, without any effect"],
  ["info", "unknown: it may take effect at any later time"],
]);

/**
 * @param {HTMLElement} container
 * @param {Scene} scene
 */
function showDetails(container, scene) {
  const { run, selected } = scene;
  container.replaceChildren();
  const subject = selected.lane ? `${selected.lane} at` : "At";
  addHtml(container, "h2", `${subject} ${run.formatTime(selected.time)}`);
  addHtml(container, "p", selected.text, selected.text.length > MAX_PART_CHARS ? "" : "strong");
  if (selected.kind === "step") showStep(container, run, selected.index);
  if (selected.kind === "message") showMessage(container, run, selected.index);
  if (selected.kind === "op") showOperation(container, scene, listOps(run, [selected.index])[0]);
  if (selected.kind === "log") {
    addHtml(
      container,
      "p",
      `Line ${run.data.logs[selected.index].number} of ${selected.lane}/node.log`,
      "soft",
    );
  }
  run.data.faults.forEach((fault, index) => {
    if (selected.time < fault.requested || (fault.is_healed && selected.time >= fault.end)) return;
    const line = addHtml(container, "p", "", "soft");
    addEventLink(
      line,
      selected.time < fault.start ? "Being injected, and in full effect" : "Active fault",
      `fault-${index}`,
    );
    const end = fault.is_healed ? run.formatTime(fault.end, 3) : "the end";
    line.append(` from ${run.formatTime(fault.start, 3)} to ${end}: ${fault.label}`);
  });
}

/**
 * @param {HTMLElement} container
 * @param {Run} run
 * @param {number} index
 */
function showMessage(container, run, index) {
  const message = run.messages[index];
  const line = addHtml(container, "p");
  addHtml(line, "span", `${message.text} `, "fields");
  const text = `sent at ${run.formatTime(message.sent)}`;
  if (message.sending_step === undefined) addHtml(line, "span", text, "soft");
  else addEventLink(line, text, `step-${message.sending_step}`);
}

/**
 * @param {HTMLElement} container
 * @param {Run} run
 * @param {number} index
 */
function showStep(container, run, index) {
  const step = run.steps[index];
  if (step.message !== undefined) showMessage(container, run, step.message);
  if (step.note) addHtml(container, "p", step.note, step.rank === 1 ? "bad" : "soft");
  const failure = run.findEvent("failure-0");
  if (step.rank === 1 && failure && failure.time > step.time) {
    const line = addHtml(
      container,
      "p",
      "A replay found this step. The heading is what the run itself noticed ",
      "soft",
    );
    addEventLink(line, `at ${run.formatTime(failure.time)}`, failure.id);
  }
  if (!run.nodes.has(step.node))
    addHtml(container, "p", `Messages call this client ${step.node}.`, "soft");
  const effects = addHtml(container, "ul");
  const changes = describeStateChanges(run, index);
  if (changes) addHtml(addHtml(effects, "li"), "span", changes, "changed");
  for (const effect of step.effects ?? []) addHtml(effects, "li", effect);
  showSentMessages(effects, run, index);
  if (run.nodes.has(step.node)) showLastContacts(container, run, index);
  if (step.changes || step.functions) {
    const disclosure = addHtml(container, "details");
    addHtml(disclosure, "summary", "Private attributes and functions");
    for (const change of step.changes ?? []) addHtml(disclosure, "p", change, "fields");
    if (step.functions) addHtml(disclosure, "p", `ran ${step.functions.join(", ")}`, "fields");
  }
}

/**
 * List what a step sent. Equal messages to several receivers share one item.
 *
 * @param {HTMLElement} list
 * @param {Run} run
 * @param {number} stepIndex
 */
function showSentMessages(list, run, stepIndex) {
  /** @type {Map<string, number[]>} */
  const groups = new Map();
  for (const index of run.sentMessages.get(stepIndex) ?? []) {
    addToGroup(groups, `${run.messages[index].type} ${run.messages[index].text}`, index);
  }
  for (const indices of groups.values()) {
    const { type, text } = run.messages[indices[0]];
    const item = addHtml(list, "li", `sends ${type} to `);
    for (const index of indices) {
      const message = run.messages[index];
      addEventLink(item, run.getEndpoints(index)[1], run.getMessageEventId(index));
      if (message.outcome !== "delivered") {
        addHtml(
          item,
          "span",
          ` ${describeOutcome(message)}`,
          message.outcome === "dropped" ? "bad" : "soft",
        );
      }
      item.append(index === indices.at(-1) ? ": " : "; to ");
    }
    addHtml(item, "span", text, "fields");
  }
}

/**
 * Say when a node last heard from each other node, as far back as the recording is complete.
 *
 * @param {HTMLElement} container
 * @param {Run} run
 * @param {number} stepIndex
 */
function showLastContacts(container, run, stepIndex) {
  const { node, time } = run.steps[stepIndex];
  const since = run.windows.find(([start, end]) => start <= time && time <= end)?.[0];
  if (since === undefined) return;
  /** @type {Map<string, number>} */
  const contacts = new Map();
  for (let index = stepIndex - 1; index >= 0 && run.steps[index].time >= since; index--) {
    const source = run.getInput(index)?.source ?? "";
    if (run.steps[index].node === node && run.nodes.has(source) && !contacts.has(source)) {
      contacts.set(source, index);
    }
  }
  if (!contacts.size) {
    addHtml(
      container,
      "p",
      `No message from a node in the ${formatDuration(time - since)} recorded before this.`,
      "soft",
    );
    return;
  }
  const line = addHtml(container, "p", "Last heard from", "soft");
  for (const [source, index] of contacts) {
    line.append(line.childElementCount ? ", " : " ");
    addEventLink(line, source, `step-${index}`);
    line.append(` ${formatDuration(time - run.steps[index].time)} ago`);
  }
}

/**
 * @param {HTMLElement} container
 * @param {Scene} scene
 * @param {Operation} op
 */
function showOperation(container, { run, linearization, followed }, op) {
  const duration = run.data.is_timed ? `, for ${formatDuration(op.end - op.start)}` : "";
  const facts = {
    invoked: run.formatTime(op.start) + duration,
    outcome: OUTCOME_TEXT.get(op.outcome),
    node: op.node,
    ...op.facts,
  };
  const list = addHtml(container, "dl");
  for (const [name, value] of Object.entries(facts)) {
    if (!value) continue;
    addHtml(list, "dt", name, "soft");
    addHtml(list, "dd", value);
  }
  if (run.steps.length && !run.isRecorded(op.start, op.end)) {
    const extent = run.recordedOps.has(op.index) ? "only partly" : "not";
    const line = addHtml(container, "p", `Its messages were ${extent} recorded.`);
    const [command] = findAll("#record-command");
    if (command && !run.recordedOps.has(op.index)) {
      line.append(" To add them, run ");
      addHtml(line, "code", `${command.textContent} --at ${(op.start / 1e9).toFixed(6)}s`);
    }
  }
  if (run.recordedOps.has(op.index) && op !== followed) {
    addEventLink(addHtml(container, "p"), "Follow its messages", `op-${op.index}`);
  }
  const reply = run.getInput(run.steps.findIndex((step) => step.completed?.includes(op.index)));
  if (reply?.sending_step !== undefined) {
    addEventLink(
      addHtml(container, "p"),
      `Go to the step in which ${reply.source} answered`,
      `step-${reply.sending_step}`,
    );
  }
  linearization?.steps.forEach((step, position) => {
    if (step.op !== op.index) return;
    addHtml(
      container,
      "p",
      `Step ${position + 1} of the linearization: ${step.before} → ${step.after}`,
    );
  });
  for (const [index, reason, position] of linearization?.illegal_next_ops ?? []) {
    if (index !== op.index) continue;
    addHtml(container, "p", `In this order, it cannot be step ${position + 1}: ${reason}`, "bad");
  }
}
