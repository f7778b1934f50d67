const OVERVIEW_HEIGHT = 24;

/**
 * Draw the whole run to scale: operations by outcome, faults, anomalies, and the part in view.
 *
 * @param {HTMLElement} container
 * @param {Run} run
 * @param {Span} view
 */
function drawOverview(container, { data }, view) {
  const [left, right] = getAxisBounds(container);
  container.replaceChildren();
  const svg = addSvg(container, "svg", { width: right + 4, height: OVERVIEW_HEIGHT });
  addSvg(svg, "text", { class: "soft", x: 0, y: 16 }, "whole run");
  const pixelsPerNanosecond = (right - left) / data.end;
  /** @type {(start: number, end: number, attributes: Record<string, string | number>) => void} */
  const addBar = (start, end, attributes) => {
    const width = Math.max((end - start) * pixelsPerNanosecond, 2);
    addSvg(svg, "rect", {
      x: left + start * pixelsPerNanosecond,
      width,
      height: OVERVIEW_HEIGHT,
      ...attributes,
    });
  };

  for (const fault of data.faults) addBar(fault.start, fault.end, { height: 5, fill: fault.color });
  const outcomes = Object.entries(data.histogram);
  const totals = data.histogram.ok.map((_, bin) =>
    outcomes.reduce((sum, [, counts]) => sum + counts[bin], 0),
  );
  const largest = Math.max(...totals);
  const binLength = data.end / totals.length;
  totals.forEach((total, bin) => {
    let y = OVERVIEW_HEIGHT;
    for (const [outcome, counts] of outcomes) {
      if (!counts[bin]) continue;
      // The square root keeps quiet periods visible.
      const height = (counts[bin] / total) * Math.sqrt(total / largest) * (OVERVIEW_HEIGHT - 6);
      y -= height;
      addBar(bin * binLength, (bin + 1) * binLength, { class: `op ${outcome}`, y, height });
    }
  });
  for (const anomaly of data.anomalies) addBar(anomaly.time, anomaly.time, { class: "affected" });
  addBar(view[0], view[1], { class: "view" });
}
