const ADDRESS_DELAY = 100; // In milliseconds. Browsers limit how often the address may change.

/** Holds the selection and the visible interval, and keeps all panels in step with them. */
class Viewer {
  addressTimer = 0;
  hasChosen = false; // Whether the reader has selected an event, and so wants to see its details.

  /** @param {Run} run */
  constructor(run) {
    this.run = run;
    this.headline = getElement("headline").textContent;
    this.scene = buildScene(run, parseAddress(run, location.hash));
    this.view = parseView(run, location.hash) ?? chooseView(this.scene);
  }

  /** Show what the address says, after the reader has changed it or gone back. */
  readAddress() {
    clearTimeout(this.addressTimer);
    this.scene = buildScene(this.run, parseAddress(this.run, location.hash));
    this.view = parseView(this.run, location.hash) ?? chooseView(this.scene);
    this.render();
  }

  /** @param {"push" | "replace"} mode "push" lets the browser's Back button undo the change. */
  writeAddress(mode) {
    clearTimeout(this.addressTimer);
    const address = formatAddress(this.scene, this.view);
    if (mode === "push") history.pushState(null, "", address);
    else history.replaceState(null, "", address);
  }

  /**
   * Change some settings, and save them in the address.
   *
   * @param {Partial<Settings>} changes
   * @param {"push" | "replace"} mode
   */
  update(changes, mode = "push") {
    const old = this.scene;
    const settings = { ...old.settings, ...changes };
    this.scene = buildScene(this.run, settings);
    const { scale, selected } = this.scene;
    /** @type {(keyof Settings)[]} */
    const affectView = ["anomaly", "follow", "order", "allMessages", "allOps", "toScale"];
    if (affectView.some((name) => settings[name] !== old.settings[name])) {
      this.view = chooseView(this.scene);
    } else if (selected.id !== old.selected.id && !this.isSelectionVisible()) {
      this.view = scale.placeView(selected.time, old.scale.measure(this.view), 0.6);
    }
    this.render();
    this.writeAddress(mode);
  }

  isSelectionVisible() {
    const { time } = this.scene.selected;
    return this.view[0] <= time && time <= this.view[1];
  }

  /** @param {number} offset 1 for the next anomaly, -1 for the previous one, 0 to start over. */
  openAnomaly(offset) {
    const count = Math.max(this.run.data.anomalies.length, 1);
    const number = ((this.scene.settings.anomaly - 1 + offset + count) % count) + 1;
    this.hasChosen = false;
    this.update({ ...getDefaultSettings(this.run, number), tab: "timeline" });
    this.setView(chooseView(this.scene));
  }

  /**
   * Select an event. If it is a recorded operation, also follow its messages.
   *
   * @param {string} id
   */
  choose(id) {
    const event = this.run.findEvent(id);
    this.hasChosen = true;
    if (event?.kind === "op" && this.run.recordedOps.has(event.index)) {
      this.update({
        select: id,
        follow: event.index,
        allMessages: false,
        allOps: false,
        toScale: false,
      });
    } else if (event) {
      this.update({ select: id });
    }
  }

  /** @param {1 | -1} direction */
  followNeighbor(direction) {
    const indices = [...this.run.recordedOps].sort((a, b) => a - b);
    const neighbor = indices[indices.indexOf(this.scene.settings.follow) + direction];
    if (neighbor !== undefined) this.choose(`op-${neighbor}`);
  }

  stopFollowing() {
    if (this.scene.anomaly) {
      this.openAnomaly(0);
    } else {
      const select = `time-${this.scene.selected.time}`;
      this.update({ select, follow: -1, allMessages: false, allOps: true, toScale: true });
    }
  }

  /**
   * @param {1 | -1} direction
   * @param {boolean} [wraps] Whether the first event follows the last, as it does in a search.
   */
  step(direction, wraps = false) {
    const events = selectListedEvents(this.scene);
    const current = this.run.getPosition(this.scene.selected);
    const next =
      direction > 0
        ? events.find((event) => this.run.getPosition(event) > current)
        : events.findLast((event) => this.run.getPosition(event) < current);
    const target = next ?? (wraps ? events.at(direction > 0 ? 0 : -1) : undefined);
    if (target) {
      this.hasChosen = true;
      this.update({ select: target.id }, "replace");
    }
  }

  /**
   * @param {number} factor Below 1 to zoom in.
   * @param {number} [fraction] The point of the view that stays in place. The default is the selection.
   */
  zoom(factor, fraction) {
    const { scale, selected } = this.scene;
    const fixed =
      fraction ?? (this.isSelectionVisible() ? scale.getFraction(this.view, selected.time) : 0.5);
    this.setView(
      scale.placeView(scale.getTimeAt(this.view, fixed), scale.measure(this.view) * factor, fixed),
    );
  }

  /** @param {number} fraction How far to move, as a part of the view. */
  pan(fraction) {
    const { scale } = this.scene;
    this.setView(scale.placeView(this.view[0], scale.measure(this.view), -fraction));
  }

  /** @param {Span} view */
  setView(view) {
    this.view = view;
    this.drawView();
    clearTimeout(this.addressTimer);
    this.addressTimer = setTimeout(() => this.writeAddress("replace"), ADDRESS_DELAY);
  }

  drawView() {
    drawTimeline(getElement("lanes"), this.scene, this.view);
    drawOverview(getElement("overview"), this.run, this.view);
  }

  render() {
    const { scene } = this;
    const focused = document.activeElement;
    showSettings(scene);
    getElement("side").classList.toggle("chosen", this.hasChosen);
    getElement("headline").textContent =
      scene.settings.anomaly > 1 && scene.settings.tab === "timeline"
        ? (scene.anomaly?.title ?? "")
        : this.headline;
    if (scene.settings.tab !== "timeline") return;
    const details = getElement("details");
    const focusedPanel = focused?.closest("#list") ?? details;
    const wasOpen = Boolean(details.querySelector("details[open]"));
    showDetails(details, scene);
    details.querySelector("details")?.toggleAttribute("open", wasOpen);
    showStates(getElement("states"), scene);
    this.drawView();
    scrollToSelectedLane(getElement("lanes"));
    showList(getElement("list"), scene, selectListedEvents(scene));
    // A link or a button that led here may have been removed or hidden.
    if (
      focused instanceof HTMLElement &&
      focused !== document.body &&
      !focused.getClientRects().length
    ) {
      /** @type {HTMLElement} */ (focusedPanel).focus();
    }
  }
}

/** @param {HTMLElement} container */
function scrollToSelectedLane(container) {
  const shape = container.querySelector(".point.selected, .op.selected");
  if (!(shape instanceof SVGGraphicsElement)) return;
  const { y } = shape.getBBox();
  container.scrollTop = clamp(container.scrollTop, y + 24 - container.clientHeight, y - 24);
}

/**
 * Bring the page's static elements in line with the settings.
 *
 * @param {Scene} scene
 */
function showSettings({ settings, selected, followed, foldedNodes }) {
  getElement("following").hidden = !followed;
  getElement("followed-op").textContent = followed ? `${followed.process}: ${followed.text}` : "";
  getElement("all-nodes").hidden = !foldedNodes.size && !settings.allNodes;
  for (const name of /** @type {const} */ (["tab", "panel", "order"])) {
    for (const button of findAll(`[data-${name}]`)) {
      button.setAttribute("aria-pressed", String(button.dataset[name] === String(settings[name])));
    }
  }
  for (const button of findAll("[data-toggle]")) {
    const name = /** @type {keyof Settings} */ (button.dataset.toggle);
    button.setAttribute("aria-pressed", String(settings[name]));
  }
  for (const tab of findAll(".tab")) tab.hidden = tab.id !== `tab-${settings.tab}`;
  findAll("#proof > article").forEach((article, index) => {
    article.hidden = index !== settings.anomaly - 1;
  });
  for (const element of findAll("[data-op]")) {
    element.classList.toggle("selected", `op-${element.dataset.op}` === selected.id);
  }
  for (const element of findAll("#proof [data-event]")) {
    element.classList.toggle("selected", element.dataset.event === selected.id);
  }
  // The other tabs are about the whole run.
  for (const element of findAll("#anomaly-choice")) element.hidden = settings.tab !== "timeline";
  for (const element of findAll("#anomaly-number")) element.textContent = String(settings.anomaly);
  const isWide = settings.panel === "proof" && findAll("#proof > .wide:not([hidden])").length > 0;
  getElement("tab-timeline").dataset.layout = isWide ? "wide-proof" : settings.panel;
  /** @type {HTMLInputElement} */ (getElement("search")).value = settings.search;
  /** @type {HTMLSelectElement} */ (getElement("node-filter")).value = settings.node;
}

function startViewer() {
  const run = new Run(nameTokens(JSON.parse(getElement("run-data").textContent ?? "")));
  const viewer = new Viewer(run);
  document.body.classList.add("scripted");
  for (const node of run.nodes) getElement("node-filter").append(new Option(node, node));
  getElement("node-filter").hidden = !run.nodes.size;
  getElement("all-messages").hidden = !run.steps.length;
  handleControls(viewer);
  handlePointer(viewer);
  addEventListener("hashchange", () => viewer.readAddress());
  addEventListener("resize", () => viewer.render());
  viewer.render();
}
