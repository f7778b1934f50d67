// Translate clicks, keys and gestures into calls of the viewer.

const KEY_ACTIONS = new Map([
  ["ArrowLeft", "previous"],
  ["ArrowRight", "next"],
  ["+", "zoom-in"],
  ["=", "zoom-in"],
  ["-", "zoom-out"],
  ["0", "reset"],
  ["/", "search"],
]);
const CONTROLS =
  "[data-action], [data-event], [data-op], [data-tab], [data-panel], [data-toggle], [data-order]";
const MIN_DRAG_PIXELS = 4;

/** @param {Viewer} viewer */
function handleControls(viewer) {
  /** @type {Record<string, () => void>} */
  const actions = {
    previous: () => viewer.step(-1),
    next: () => viewer.step(1),
    "zoom-in": () => viewer.zoom(0.4),
    "zoom-out": () => viewer.zoom(2.5),
    reset: () => viewer.openAnomaly(0),
    "previous-anomaly": () => viewer.openAnomaly(-1),
    "next-anomaly": () => viewer.openAnomaly(1),
    "previous-op": () => viewer.followNeighbor(-1),
    "next-op": () => viewer.followNeighbor(1),
    unfollow: () => viewer.stopFollowing(),
    search: () => {
      if (!getElement("search").getClientRects().length) viewer.update({ panel: "events" });
      getElement("search").focus();
    },
    "show-proof": () => {
      viewer.update({ tab: "timeline", panel: "proof" }, "replace");
      getElement("proof").focus();
    },
    "show-picture": () => {
      viewer.update({ tab: "charts" });
      findAll("#tab-charts a")[0].focus();
    },
    copy: copyCommand,
  };

  /** @param {Element} target */
  function activate(target) {
    const control = /** @type {HTMLElement | null} */ (target.closest(CONTROLS));
    const { action, event, op, tab, panel, toggle, order } = control?.dataset ?? {};
    const { settings } = viewer.scene;
    const select = op ? `op-${op}` : event;
    if (action) actions[action]();
    if (select) viewer.choose(select);
    if (tab) viewer.update({ tab });
    if (panel) viewer.update({ panel });
    if (toggle) viewer.update({ [toggle]: !settings[/** @type {keyof Settings} */ (toggle)] });
    if (order) viewer.update({ order: settings.order === Number(order) ? 0 : Number(order) });
  }

  document.addEventListener("click", (event) => {
    const target = /** @type {Element} */ (event.target);
    const isCopyingText = target.closest("#list") && !getSelection()?.isCollapsed;
    if (!isCopyingText) activate(target);
  });
  document.addEventListener("keydown", (event) => {
    const target = /** @type {Element} */ (event.target);
    if (event.ctrlKey || event.metaKey || event.altKey || viewer.scene.settings.tab !== "timeline")
      return;
    if (target.matches("input, select")) {
      if (event.key === "Enter" && target.id === "search") {
        viewer.step(event.shiftKey ? -1 : 1, true);
      }
      if (event.key === "Escape") getElement("list").focus();
      return;
    }
    if (["Enter", " "].includes(event.key) && target.matches("[role=button]")) {
      event.preventDefault();
      activate(target);
    }
    if (event.key === "Enter" && target.matches("#list, #lanes, #details")) {
      viewer.choose(viewer.scene.selected.id);
    }
    let action = KEY_ACTIONS.get(event.key);
    if (target.id === "list" && event.key === "ArrowUp") action = "previous";
    if (target.id === "list" && event.key === "ArrowDown") action = "next";
    if (action) {
      event.preventDefault();
      actions[action]();
    }
  });
  for (const [id, name] of Object.entries({ search: "search", "node-filter": "node" })) {
    const input = /** @type {HTMLInputElement} */ (getElement(id));
    input.addEventListener("input", () => {
      const panel = viewer.scene.settings.panel === "logs" ? "logs" : "events";
      viewer.update({ [name]: input.value, panel }, "replace");
    });
  }
}

/**
 * Pan by dragging, zoom with Ctrl and the wheel, and select a moment by clicking beside the events.
 *
 * @param {Viewer} viewer
 */
function handlePointer(viewer) {
  const lanes = getElement("lanes");
  const overview = getElement("overview");
  /** @type {(container: HTMLElement, clientX: number) => number} */
  const getFraction = (container, clientX) => {
    const [left, right] = getAxisBounds(container);
    return (clientX - container.getBoundingClientRect().left - left) / (right - left);
  };
  /** @param {number} time */
  const selectTime = (time) => viewer.update({ select: `time-${Math.max(Math.round(time), 0)}` });

  let lastX = 0;
  let hasDragged = false;
  lanes.addEventListener("pointerdown", (event) => {
    lastX = event.clientX;
    hasDragged = false;
  });
  lanes.addEventListener("pointermove", (event) => {
    if (!event.buttons || (!hasDragged && Math.abs(event.clientX - lastX) < MIN_DRAG_PIXELS))
      return;
    hasDragged = true;
    lanes.setPointerCapture(event.pointerId);
    viewer.pan(getFraction(lanes, lastX) - getFraction(lanes, event.clientX));
    lastX = event.clientX;
  });
  lanes.addEventListener("click", (event) => {
    const fraction = getFraction(lanes, event.clientX);
    const isOnEvent = /** @type {Element} */ (event.target).closest(CONTROLS);
    if (!hasDragged && !isOnEvent && fraction >= 0)
      selectTime(viewer.scene.scale.getTimeAt(viewer.view, fraction));
  });
  lanes.addEventListener(
    "wheel",
    (event) => {
      if (event.ctrlKey) {
        event.preventDefault();
        viewer.zoom(event.deltaY > 0 ? 1.25 : 0.8, clamp(getFraction(lanes, event.clientX), 0, 1));
      } else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
        event.preventDefault();
        viewer.pan(event.deltaX / lanes.clientWidth);
      }
    },
    { passive: false },
  );
  overview.addEventListener("click", (event) =>
    selectTime(getFraction(overview, event.clientX) * viewer.run.data.end),
  );
}

/** Copy the command that reproduces the run. It stays selected in case the browser refuses. */
function copyCommand() {
  getSelection()?.selectAllChildren(getElement("command"));
  findAll("[data-action=copy]")[0].textContent = document.execCommand("copy")
    ? "Copied"
    : "Selected";
}
