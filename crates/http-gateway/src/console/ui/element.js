// Makes elements. Text is always text: nothing that a client chose is ever read as markup.

const SVG = "http://www.w3.org/2000/svg";

/** @typedef {string | Node | null | undefined | false | Child[]} Child What there is not is left out. */
/** @typedef {(event: Event) => void} Listener */
/** @typedef {string | number | boolean | null | undefined} Value */
/** @typedef {{ [name: `on${string}`]: Listener, [name: string]: Value | Listener }} Attributes */

/**
 * An element with attributes (`onclick` and the like are listeners; null and false are left out) and children.
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export function h(name, attributes = {}, ...children) {
  return filled(document.createElement(name), attributes, children);
}

/**
 * The same for SVG.
 * @template {keyof SVGElementTagNameMap} Name
 * @param {Name} name
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export function svg(name, attributes = {}, ...children) {
  return filled(document.createElementNS(SVG, name), attributes, children);
}

/** What `index.html` has under this id. */
export const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * @template {Element} Made
 * @param {Made} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (typeof value === "function") element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  append(element, children);
  return element;
}

/**
 * @param {Element} element
 * @param {Child[]} children
 */
function append(element, children) {
  for (const child of children) {
    if (Array.isArray(child)) append(element, child);
    else if (child !== null && child !== undefined && child !== false) element.append(child);
  }
}

/**
 * A state: a mark, a colour and, what counts, a word.
 * @param {string} kind good, bad, warn, off or plain
 * @param {string} word
 */
export function pill(kind, word) {
  return h("span", { class: `pill ${kind}` }, word);
}

/**
 * Names and values, side by side. Those without a value are left out.
 * @param {...[string, Child]} pairs
 */
export function facts(...pairs) {
  const known = pairs.filter(([, value]) => value !== null && value !== undefined && value !== "");
  return h("dl", { class: "facts" }, known.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

/**
 * How much of something there is.
 * @param {number} part from 0 to 1
 * @param {string} name
 * @param {string} sentence says how much that is
 * @param {boolean} [low] worth a warning
 */
export function bar(part, name, sentence, low = false) {
  const percent = Math.round(Math.max(0, Math.min(1, part)) * 100);
  const told = { role: "meter", "aria-label": name, "aria-valuemin": 0, "aria-valuemax": 100, "aria-valuenow": percent, "aria-valuetext": sentence };
  return svg("svg", { class: `bar ${low ? "low" : ""}`, viewBox: "0 0 100 8", preserveAspectRatio: "none", ...told },
    svg("rect", { width: percent, height: 8 }));
}

/**
 * A field with its label.
 * @param {string} label
 * @param {HTMLElement} input
 * @param {string} [hint]
 */
export function field(label, input, hint) {
  return h("label", { class: "field" }, h("span", { class: "field-name" }, label), input, hint && h("small", {}, hint));
}

/** @param {...string[]} pairs value and word */
export function options(...pairs) {
  return pairs.map(([value, word]) => h("option", { value }, word));
}

/**
 * A table that becomes cards where there is little room.
 * @param {string} caption
 * @param {string[]} head names the cells
 * @param {Child[][]} rows lists of cells
 */
export function table(caption, head, rows) {
  const cell = (/** @type {Child} */ content, /** @type {number} */ column) => h("td", { role: "cell", "data-name": head[column] }, content);
  return h("table", { role: "table", class: "cards" },
    h("caption", {}, caption),
    h("thead", { role: "rowgroup" }, h("tr", { role: "row" },
      head.map((name) => h("th", { role: "columnheader", scope: "col" }, name)))),
    h("tbody", { role: "rowgroup" }, rows.map((row) => h("tr", { role: "row" }, row.map(cell)))));
}
