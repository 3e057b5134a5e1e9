// Tables. On narrow screens each row becomes a card, whose labels come from `data-label`.

import { plural } from "./format.js";
import { Empty, unansweredNotice, whenLoaded } from "./parts.js";
import { html } from "./preact.js";

/**
 * @template T
 * @typedef {object} Table
 * @property {string} label
 * @property {Html} empty shown instead of a table without rows
 * @property {(row: T) => string | number} [key] keeps the focus in a row when rows move
 * @property {[title: string, cell: (row: T, index: number) => Html, style?: "number" | "actions" | "nowrap" | "wide"][]} columns
 */

/**
 * @template T
 * @param {T[]} rows
 * @param {Table<T>} table
 */
export function table(rows, { label, empty, key, columns }) {
  if (rows.length === 0) return html`<${Empty}>${empty}<//>`;
  return html`
    <table aria-label=${label}>
      <thead>
        <tr>${columns.map(([title, , style]) => html`<th scope="col" class=${style}><span>${title}</span></th>`)}</tr>
      </thead>
      <tbody>
        ${rows.map((row, index) => html`
          <tr key=${key?.(row) ?? index}>
            ${columns.map(([title, cell, style]) => html`<td class=${style} data-label=${title}><div>${cell(row, index)}</div></td>`)}
          </tr>`)}
      </tbody>
    </table>`;
}

/**
 * @template T
 * @param {Pages<T>} pages
 * @param {Table<T>} options
 */
export function pagedTable(pages, options) {
  const { data, number, previous, next } = pages;
  const empty = next ? "No match so far. Choose Next to continue the search." : options.empty;
  return html`
    ${whenLoaded(pages, ({ items, unanswered }) => [unansweredNotice(unanswered), table(items, { ...options, empty })])}
    ${(previous || next) && html`
      <div class="pager">
        <span class="soft" role="status">Page ${number}${data && `, ${plural(data.items.length, "row")}`}</span>
        <button aria-disabled=${!previous} onClick=${previous}>Previous</button>
        <button aria-disabled=${!next} onClick=${next}>Next</button>
      </div>`}`;
}
