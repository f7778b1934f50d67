// Save the reader's settings in the address, so that a link leads to the same selection and zoom.

/**
 * @param {Run} run
 * @param {number} number The number of the anomaly, from 1.
 * @returns {Settings}
 */
function getDefaultSettings(run, number) {
  const anomaly = run.data.anomalies.at(number - 1);
  const select = chooseFirstEventId(run, number - 1);
  const follow = anomaly ? -1 : findWatchedOp(run);
  const opensOnSteps =
    select.startsWith("step-") || follow >= 0 || isStuckStateRecorded(run, anomaly);
  const showsWholeRun = !anomaly?.ops.length && !opensOnSteps;
  return {
    anomaly: number,
    tab: findAll("[data-tab]")[0].dataset.tab ?? "",
    panel: anomaly ? "proof" : "events",
    select,
    follow,
    search: "",
    node: "",
    order: 0,
    allMessages: false,
    allOps: showsWholeRun,
    allNodes: false,
    toScale: showsWholeRun,
  };
}

/**
 * Read the settings from an address. Missing and invalid ones get their defaults.
 *
 * @param {Run} run
 * @param {string} hash
 */
function parseAddress(run, hash) {
  const parameters = new URLSearchParams(hash.slice(1));
  const number = Number(parameters.get("anomaly"));
  const defaults = getDefaultSettings(run, run.data.anomalies[number - 1] ? number : 1);
  const settings = { ...defaults };
  for (const [name, fallback] of Object.entries(defaults)) {
    const text = parameters.get(name);
    if (text === null || name === "anomaly") continue;
    /** @type {Record<string, unknown>} */
    const byType = { string: text, number: Number(text), boolean: text === "true" };
    Object.assign(settings, { [name]: byType[typeof fallback] });
  }
  if (!run.findEvent(settings.select)) settings.select = defaults.select;
  if (!run.recordedOps.has(settings.follow)) settings.follow = -1;
  if (!getElement(`tab-${settings.tab}`)) settings.tab = defaults.tab;
  if (!["events", "logs"].includes(settings.panel)) settings.panel = defaults.panel;
  if (!run.nodes.has(settings.node)) settings.node = "";
  return settings;
}

/**
 * Return the visible interval that an address names, if it is valid.
 *
 * @param {Run} run
 * @param {string} hash
 * @returns {Span | undefined}
 */
function parseView(run, hash) {
  const text = new URLSearchParams(hash.slice(1)).get("view") ?? "";
  const [start, end] = text.split("-").map(parseFloat);
  return start < end && end <= run.data.end ? [start, end] : undefined;
}

/**
 * @param {Scene} scene
 * @param {Span} view
 */
function formatAddress(scene, view) {
  /** @param {Span} span */
  const formatView = (span) => span.map((time) => Number(time.toFixed(3))).join("-");
  /** @type {Record<string, unknown>} */
  const defaults = {
    ...getDefaultSettings(scene.run, scene.settings.anomaly),
    anomaly: 1,
    view: formatView(chooseView(scene)),
  };
  const values = Object.entries({ ...scene.settings, view: formatView(view) });
  const changed = values.filter(([name, value]) => value !== defaults[name]);
  return `#${new URLSearchParams(changed.map(([name, value]) => [name, String(value)]))}`;
}
