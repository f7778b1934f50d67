// Helpers that create elements, and format and search data.

/** @param {string} id */
function getElement(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {string} selector */
function findAll(selector) {
  return /** @type {HTMLElement[]} */ ([...document.querySelectorAll(selector)]);
}

/**
 * @param {Element} parent
 * @param {string} tag
 */
function addHtml(parent, tag, text = "", className = "") {
  const element = document.createElement(tag);
  element.textContent = text;
  element.className = className;
  parent.append(element);
  return element;
}

/**
 * @param {Element} parent
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 */
function addSvg(parent, tag, attributes = {}, text = "") {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) {
    element.setAttribute(name, String(value));
  }
  element.textContent = text;
  parent.append(element);
  return element;
}

/**
 * Add a button that selects an event.
 *
 * @param {Element} parent
 * @param {string} text
 * @param {string} eventId
 */
function addEventLink(parent, text, eventId) {
  const button = addHtml(parent, "button", text, "link");
  button.dataset.event = eventId;
  return button;
}

/** @param {number} duration */
function formatDuration(duration) {
  for (const [unit, size] of Object.entries({ s: 1e9, ms: 1e6, µs: 1e3 })) {
    if (duration >= size) return `${Number((duration / size).toPrecision(3))} ${unit}`;
  }
  return `${duration} ns`;
}

/**
 * @template K, V
 * @param {Map<K, V[]>} groups
 * @param {K} key
 * @param {V} value
 */
function addToGroup(groups, key, value) {
  const group = groups.get(key) ?? [];
  group.push(value);
  groups.set(key, group);
}

/**
 * Count the leading items that satisfy a condition, by binary search.
 *
 * @template T
 * @param {T[]} items
 * @param {(item: T) => boolean} isBefore
 */
function bisect(items, isBefore) {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(items[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * @param {number} value
 * @param {number} low
 * @param {number} high
 */
function clamp(value, low, high) {
  return Math.max(low, Math.min(value, high));
}
