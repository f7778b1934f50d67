// In-page measurements for browser.py.
window.measures = (() => {
  const SMALLEST = 9; // Minimum line height, in pixels.
  const SMALLEST_SCALE = 2 / 3; // Below this, the text in a plot is too small.
  const OPERABLE = "a[href], button, input, select, textarea, summary, [tabindex='0']";
  const all = () => [...document.body.querySelectorAll("*")];
  const isShown = (element) => element.checkVisibility({ visibilityProperty: true, opacityProperty: true });
  const short = (text) => text.trim().replace(/\s+/g, " ").slice(0, 50);
  const name = (element) => `<${element.localName}> '${short(element.textContent)}'`;
  const common = (a, b) => ({
    left: Math.max(a.left, b.left), right: Math.min(a.right, b.right),
    top: Math.max(a.top, b.top), bottom: Math.min(a.bottom, b.bottom),
  });
  const isOver = (box, pixels) => box.right - box.left > pixels && box.bottom - box.top > pixels;

  // Return the clipping rectangle of an SVG element, or null.
  function clipOf(part) {
    const id = part.getAttribute("clip-path")?.slice(5, -1), rect = id && document.getElementById(id).firstElementChild;
    if (!rect) return null;
    const [x, y, w, h] = [rect.x, rect.y, rect.width, rect.height].map((length) => length.baseVal.value);
    const [a, b] = [[x, y], [x + w, y + h]].map((point) => new DOMPoint(...point).matrixTransform(part.getScreenCTM()));
    return { left: a.x, top: a.y, right: b.x, bottom: b.y };
  }

  // Return each rendered line of text with its visible bounding box, and whether it is clipped
  // in a way that scrolling cannot reveal.
  function lines() {
    scrollTo(0, 0);
    const found = [], walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    for (let node; (node = walker.nextNode()); ) {
      const element = node.parentElement, range = document.createRange();
      if (!node.data.trim() || !isShown(element)) continue;
      // Preserved or stretched whitespace has its own empty boxes, so skip it.
      const parts = [...node.data.matchAll(element.closest("pre, [textLength]") ? /\S+/g : /.+/gs)];
      const rects = parts.flatMap(({ index, 0: part }) => {
        range.setStart(node, index);
        range.setEnd(node, index + part.length);
        return [...range.getClientRects()];
      });
      for (const { left, right, top, bottom, width, height } of rects) {
        const isSpace = getComputedStyle(element).whiteSpace === "pre-wrap" && width < height; // at a line's end
        if (!width || !height || isSpace) continue;
        const isUpright = element instanceof SVGElement && Math.abs(element.getCTM().b) > 0.5;
        const [x, y] = isUpright ? [width / 6, 0] : [0, height / 6]; // the space between lines
        const box = { left: left + x, right: right - x, top: top + y, bottom: bottom - y };
        let seen = box, isCut = false, scrolls = false;
        for (let outer = element; outer !== document.body; outer = outer.parentElement) {
          const { overflowX } = getComputedStyle(outer);
          const frame = outer.ownerSVGElement ? clipOf(outer) : overflowX !== "visible" && outer.getBoundingClientRect();
          if (!frame) continue;
          scrolls ||= overflowX === "auto" || overflowX === "scroll";
          isCut ||= !scrolls && (box.left < frame.left - 1 || box.right > frame.right + 1
            || box.top < frame.top - 1 || box.bottom > frame.bottom + 1);
          seen = common(seen, frame);
        }
        isCut ||= !scrolls && box.left < -1;
        found.push({ text: short(node.data), node, seen, isCut, size: isUpright ? width : height });
      }
    }
    return found;
  }

  // Load the lazy images too. One that cannot be loaded is reported on the console.
  async function loadImages() {
    for (const image of document.images) image.loading = "eager";
    await Promise.allSettled([...document.images].map((image) => image.decode()));
  }

  function misplaced() {
    const flaws = [], page = document.documentElement, found = lines();
    if (page.scrollWidth > page.clientWidth) flaws.push(`the page is ${page.scrollWidth} pixels wide`);
    for (const image of document.querySelectorAll("img:not(a.card img)")) { // A card has a mere preview.
      const caption = image.closest("figure")?.querySelector("figcaption"); // So has a figure with words.
      if (isShown(image) && !(caption && isShown(caption)) && image.width < SMALLEST_SCALE * image.naturalWidth)
        flaws.push(`the image '${short(image.alt)}' is too small`);
    }
    found.sort((a, b) => a.seen.top - b.seen.top).forEach((line, i) => {
      if (line.isCut) flaws.push(`'${line.text}' is cut off`);
      if (line.size < SMALLEST) flaws.push(`'${line.text}' is too small`);
      for (let j = i + 1; j < found.length && found[j].seen.top < line.seen.bottom; j++) {
        if (found[j].node !== line.node && isOver(common(line.seen, found[j].seen), 1.5))
          flaws.push(`'${line.text}' overlaps '${found[j].text}'`);
      }
    });
    return flaws;
  }

  // Return the visible text fragments with their bounding boxes, rounded to pixels.
  function inView() {
    for (const text of document.querySelectorAll("svg text"))
      text.style.setProperty("--fill", getComputedStyle(text).fill);
    return lines()
      .filter(({ node, seen }) => isOver(seen, 5) && !node.parentElement.closest(":disabled"))
      .map(({ text, seen }) => [text, ...[seen.left, seen.top, seen.right, seen.bottom].map(Math.round)]);
  }

  const reached = new Map(); // Focused element -> whether it had a visible focus outline.
  const scrolls = (e) => /auto|scroll/.test(getComputedStyle(e).overflowX)
    && (e.scrollWidth > e.clientWidth + 1 || e.scrollHeight > e.clientHeight + 1);

  // Record the focused element. Return false once Tab has left the page or wrapped around.
  function noteFocus() {
    const element = document.activeElement, style = getComputedStyle(element);
    if (element === document.body || reached.has(element)) return false;
    reached.set(element, style.outlineStyle !== "none" && parseFloat(style.outlineWidth) > 0);
    return true;
  }

  // A clickable element counts as reachable if it is inside a focused element, or contains one.
  function outOfReach() {
    const focused = [...reached.keys()];
    const isMissed = (e) => e.matches(OPERABLE)
      ? !e.disabled && !reached.has(e)
      : (getComputedStyle(e).cursor === "pointer" || scrolls(e))
        && !focused.some((other) => other.contains(e) || e.contains(other));
    return [
      ...all().filter((e) => isShown(e) && isMissed(e)).map((e) => `Tab does not reach ${name(e)}`),
      ...focused.filter((e) => !reached.get(e)).map((e) => `${name(e)} does not show its focus`),
    ];
  }

  return { loadImages, misplaced, inView, noteFocus, outOfReach };
})();
