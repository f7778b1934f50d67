const LABEL_HEIGHT = 13;

/** Places the timeline's text so that nothing overlaps. Labels that are placed first win. */
class LabelPlacer {
  /** @type {{left: number, right: number, y: number}[]} */
  boxes = [];
  context = /** @type {CanvasRenderingContext2D} */ (
    document.createElement("canvas").getContext("2d")
  );

  /** @param {SVGElement} parent */
  constructor(parent) {
    this.parent = parent;
    const style = getComputedStyle(parent);
    this.font = `${style.fontSize} ${style.fontFamily}`;
  }

  /**
   * @param {string} text
   * @param {string} className
   */
  measure(text, className) {
    this.context.font = className.includes("strong") ? `600 ${this.font}` : this.font;
    return this.context.measureText(text).width;
  }

  /**
   * Keep labels away from a symbol.
   *
   * @param {number} x
   * @param {number} y
   */
  reserve(x, y) {
    this.boxes.push({ left: x - 1, right: x + 1, y });
  }

  /**
   * Draw a label if there is room, and return whether there was.
   *
   * @param {string} text
   * @param {number} x Where it should begin. It is moved, and then shortened, to fit `bounds`.
   * @param {number} y Its vertical center.
   * @param {Span} bounds
   */
  place(text, x, y, bounds, className = "", eventId = "") {
    const room = bounds[1] - bounds[0];
    let label = text;
    while (this.measure(label, className) > room) {
      if (label.length < 6) return false;
      label = `${label.slice(0, Math.min(label.length - 2, Math.max(room / 4, 0)))}…`;
    }
    const width = this.measure(label, className);
    const left = clamp(x, bounds[0], bounds[1] - width);
    const isTaken = this.boxes.some(
      (box) =>
        Math.abs(box.y - y) < LABEL_HEIGHT && left < box.right + 5 && box.left < left + width + 5,
    );
    if (isTaken || !label) return false;
    this.boxes.push({ left, right: left + width, y });
    const element = addSvg(this.parent, "text", { x: left, y: y + 4, class: className }, label);
    if (eventId) element.dataset.event = eventId;
    return true;
  }
}
