// Show every node's role and state after the selected event.

const MAX_STATE_COLUMNS = 5;

/**
 * Show one table for each kind of node, beginning with that of the selected node.
 *
 * @param {HTMLElement} container
 * @param {Scene} scene
 */
function showStates(container, scene) {
  container.replaceChildren();
  /** @type {Map<string, string[]>} */
  const kinds = new Map();
  for (const node of scene.run.nodes) addToGroup(kinds, getNodeKind(node), node);
  for (const peers of kinds.values()) {
    const columns = Math.ceil(peers.length / Math.ceil(peers.length / MAX_STATE_COLUMNS));
    const peerFields = peers.map((node) => describeNode(scene, node));
    for (let start = 0; start < peers.length; start += columns) {
      showStateTable(container, scene, peers.slice(start, start + columns), peerFields);
    }
  }
  container.prepend(...container.querySelectorAll("table:has(th.selected)"));
  if (container.querySelector(".link")) {
    addHtml(
      container,
      "p",
      "Bold values differ from the majority. Click an underlined value to go to the step that set it.",
      "soft",
    );
  }
}

/**
 * @param {HTMLElement} container
 * @param {Scene} scene
 * @param {string[]} nodes
 * @param {Map<string, {text: string}>[]} peerFields The fields of all nodes of their kind.
 */
function showStateTable(container, scene, nodes, peerFields) {
  const columns = nodes.map((node) => describeNode(scene, node));
  const names = new Set(columns.flatMap((column) => [...column.keys()]));
  const rows = [...names].filter((name) => columns.some((column) => column.get(name)?.text));
  if (!rows.length) return;
  const table = addHtml(container, "table");
  const head = addHtml(table, "tr");
  addHtml(head, "th", "After");
  for (const node of nodes)
    addHtml(head, "th", node, node === scene.selected.lane ? "selected" : "");
  for (const name of rows) {
    const row = addHtml(table, "tr");
    addHtml(row, "th", name);
    const values = columns.map((column) => column.get(name) ?? { text: "" });
    const majority = findMajority(
      peerFields.map((fields) => fields.get(name)?.text ?? "").filter(Boolean),
    );
    for (const { text, step } of values) {
      const cell = addHtml(row, "td");
      const isChanged = `step-${step}` === scene.selected.id;
      cell.classList.toggle("changed", isChanged);
      cell.classList.toggle(
        "differs",
        name !== "role" && majority !== undefined && text !== majority,
      );
      if (step === undefined || isChanged) cell.textContent = text;
      else addEventLink(cell, text, `step-${step}`);
    }
  }
}

/** @param {string[]} texts */
function findMajority(texts) {
  return texts.find((text) => 2 * texts.filter((other) => other === text).length > texts.length);
}

/**
 * Return a node's fields, each with the step that set it if that was recorded.
 *
 * @param {Scene} scene
 * @param {string} node
 */
function describeNode({ run, selected }, node) {
  /** @type {Map<string, {text: string, step?: number}>} */
  const fields = new Map();
  const period = run.findPeriod(node, selected.time);
  const state = run.listStatesUntil(node, selected).at(-1);
  const isOwnStep = selected.kind === "step" && selected.lane === node;
  const isCurrent =
    state && (state.time === selected.time || run.isRecorded(state.time, selected.time));
  const isDown =
    period?.faults.some((name) => ["stopping", "down", "starting", "crashed"].includes(name)) &&
    !isOwnStep;
  const hasRole = period && !period.is_from_before_restart;
  fields.set("role", {
    text: period?.is_from_before_restart ? `was ${period.role}` : (period?.role ?? ""),
  });
  fields.set("epoch", { text: hasRole && period.epoch && !isCurrent ? String(period.epoch) : "" });
  fields.set("faults", { text: period?.faults.join(", ") ?? "" });
  if (!run.nodeStates.has(node) || isDown) return fields;
  if (!isCurrent) return fields.set("state", { text: "not recorded" });
  const hasStopped = run.data.recording.stops?.some(
    ([time, name]) => name === node && state.time <= time && time <= selected.time,
  );
  if (hasStopped && !isOwnStep) return fields.set("state", { text: "not recorded" });
  const origins = run.findFieldOrigins(node, selected);
  for (const [name, text] of Object.entries(state.fields)) {
    fields.set(name, { text, step: origins.get(name) });
  }
  return fields;
}
