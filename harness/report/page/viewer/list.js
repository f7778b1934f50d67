// The list of events or log lines, which follows the selection.

const LISTED_NEIGHBORS = 150; // On each side of the selection.
const MAX_PART_CHARS = 130; // The details of the selection have the whole text.

/**
 * Return whether the list shows log lines. Beside a proof it does if no messages were recorded.
 *
 * @param {Scene} scene
 */
function listsLogs({ run, settings }) {
  const hasOnlyLogs = run.data.logs.length > 0 && !run.messages.length;
  return settings.panel === "logs" || (settings.panel === "proof" && hasOnlyLogs);
}

/**
 * Return the events to list and to step through. A search also finds those that are not drawn.
 *
 * @param {Scene} scene
 */
function selectListedEvents(scene) {
  const { run, settings } = scene;
  const query = settings.search.trim().toLowerCase();
  let events = scene.events;
  if (settings.panel === "logs") {
    events = run.events.filter((event) => event.kind === "log");
  } else if (query) {
    events = run.events;
  } else if (listsLogs(scene)) {
    const drawn = new Set(events);
    events = run.events.filter((event) => event.kind === "log" || drawn.has(event));
  }
  if (settings.node) events = events.filter((event) => event.lane === settings.node || !event.lane);
  if (!query) return events;
  return events.filter((event) => {
    const texts = [event.lane, ...describeRow(run, event).map(([text]) => text)];
    if (event.kind === "step") texts.push(...(run.steps[event.index].changes ?? []));
    if (event.kind === "op") texts.push(...Object.values(run.ops.get(event.index)?.facts ?? {}));
    return texts.join(" ").toLowerCase().includes(query);
  });
}

/**
 * Return the parts of an event's row, each with its class.
 *
 * @param {Run} run
 * @param {RunEvent} event
 */
function describeRow(run, event) {
  const parts = [
    [event.text, "what"],
    [event.detail, "fields"],
  ];
  if (event.kind === "step") {
    const step = run.steps[event.index];
    parts.push(
      [describeStateChanges(run, event.index), "changed"],
      [step.effects?.join("; ") ?? "", "effects"],
      [describeSends(run, event.index), ""],
      [step.rank === 1 ? (step.note ?? "") : "", "bad"],
    );
  }
  return parts.filter(([text]) => text);
}

/**
 * Return "problem" for a violation, a lost message or a disrupted request, and else the kind.
 *
 * @param {Scene} scene
 * @param {RunEvent} event
 */
function classifyEvent({ run, anomaly }, { kind, index }) {
  const isProblem =
    kind === "failure" ||
    (kind === "op" && index === anomaly?.violating_op) ||
    (kind === "message" && run.messages[index].outcome === "dropped") ||
    (kind === "mark" && run.data.marks[index].is_fault);
  return isProblem ? "problem" : `kind-${kind}`;
}

/**
 * @param {HTMLElement} container
 * @param {Scene} scene
 * @param {RunEvent[]} events
 */
function showList(container, scene, events) {
  const { run, selected, settings } = scene;
  const oldRow = container.querySelector(`.row[data-event="${selected.id}"]`);
  const oldOffset = oldRow instanceof HTMLElement ? oldRow.offsetTop - container.scrollTop : -1;
  container.replaceChildren();
  const noun = settings.panel === "logs" ? "log lines" : "events";
  const total = settings.panel === "logs" ? run.data.logs.length : run.events.length;
  getElement("list-note").textContent = `${events.length} of ${total} ${noun}`;
  if (!events.length) {
    addHtml(container, "p", total ? `No ${noun} match.` : `This page has no ${noun}.`, "soft");
    return;
  }

  const position = bisect(events, (event) => run.getPosition(event) < run.getPosition(selected));
  const start = Math.max(position - LISTED_NEIGHBORS, 0);
  const end = Math.min(position + LISTED_NEIGHBORS, events.length);
  if (start > 0) addEventLink(container, `${start} earlier`, events[start - 1].id);
  for (const event of events.slice(start, position)) addRow(container, scene, event);
  const isListed = events[position] === selected;
  const marker = isListed
    ? null
    : addHtml(container, "div", `${run.formatTime(selected.time)}: the selection`, "now");
  const rows = events.slice(position, end).map((event) => addRow(container, scene, event));
  if (end < events.length) addEventLink(container, `${events.length - end} later`, events[end].id);

  // A row that was visible stays in place. Otherwise most of the room goes to earlier events.
  const current = marker ?? rows[0];
  const room = Math.max(container.clientHeight - current.offsetHeight, 0);
  const wasVisible = 0 <= oldOffset && oldOffset <= room && !oldRow?.matches(".selected");
  container.scrollTop = current.offsetTop - (wasVisible ? oldOffset : room * 0.85);
}

/**
 * @param {HTMLElement} container
 * @param {Scene} scene
 * @param {RunEvent} event
 */
function addRow(container, scene, event) {
  const row = addHtml(container, "div", "", `row ${classifyEvent(scene, event)}`);
  row.classList.toggle("selected", event === scene.selected);
  row.dataset.event = event.id;
  addHtml(row, "span", scene.run.formatTime(event.time), "soft");
  addHtml(row, "b", event.lane);
  const description = addHtml(row, "span");
  for (const [text, className] of describeRow(scene.run, event)) {
    const isLong = event.kind !== "log" && className !== "changed" && text.length > MAX_PART_CHARS;
    addHtml(description, "span", isLong ? `${text.slice(0, MAX_PART_CHARS)}…` : text, className);
    description.append(" ");
  }
  return row;
}
