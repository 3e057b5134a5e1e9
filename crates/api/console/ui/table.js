// Tables. On narrow screens each row becomes a card, whose labels come from `data-label`.

import { usePageSize } from "../api/paging.js";
import { route } from "../router.js";
import { plural } from "./format.js";
import { Empty, unansweredNotice, whenLoaded } from "./parts.js";
import { html, useState } from "./preact.js";

/**
 * @template T
 * @typedef {[title: string, cell: (row: T, index: number) => Html, style?: "number" | "actions" | "nowrap" | "wide" | "select"]} Column
 */

/**
 * @template T
 * @typedef {object} Table
 * @property {string} label
 * @property {Html} empty shown instead of a table without rows
 * @property {(row: T) => string | number} [key] keeps the focus in a row when rows move
 * @property {Column<T>[]} columns
 * @property {Sorting} [sorting]
 */

/**
 * A list that is loaded whole, and paged in the browser.
 * @template T
 * @param {T[]} rows
 * @param {Table<T>} options
 */
export function table(rows, options) {
  return html`<${LocalPages} rows=${rows} options=${options} />`;
}

/**
 * @template T
 * @param {{ rows: T[], options: Table<T> }} props
 */
function LocalPages({ rows, options }) {
  const size = usePageSize();
  const { params } = route.value;
  const [chosen, choose] = useState({ params, number: 1 });
  const count = Math.max(1, Math.ceil(rows.length / size));
  // A new filter returns to the first page.
  const number = chosen.params === params ? Math.min(chosen.number, count) : 1;
  const turnTo = (
    /** @type {number} */ target,
  ) => (target >= 1 && target <= count ? () => choose({ params, number: target }) : undefined);
  const first = (number - 1) * size;
  return [
    onePage(rows.slice(first, first + size), options, first),
    pager(`Page ${number} of ${count}`, turnTo(number - 1), turnTo(number + 1)),
  ];
}

/** @type {(status: string, previous?: () => void, next?: () => void) => Html} */
function pager(status, previous, next) {
  /** @type {(label: string, turn?: () => void) => Html} */
  const button = (label, turn) =>
    html`<button type="button" aria-disabled=${!turn} onClick=${
      turn && ((event) => {
        const card = event.target.closest(".card");
        if (card?.getBoundingClientRect().top < 0) card.scrollIntoView();
        turn();
      })
    }>${label}</button>`;
  return (previous || next)
    && html`<div class="pager"><span class="soft" role="status">${status}</span>${button("Previous", previous)}${
      button("Next", next)
    }</div>`;
}

/**
 * @template T
 * @param {T[]} rows
 * @param {Table<T>} table
 * @param {number} [first] the index of the first row in the whole list
 */
function onePage(rows, { label, empty, key, columns, sorting }, first = 0) {
  if (rows.length === 0) return html`<${Empty}>${empty}<//>`;
  return html`
    <div class="table"><table aria-label=${label} class=${sorting && "sortable"}>
      <thead>
        <tr>${columns.map(([title, , style]) => header(title, style, sorting))}</tr>
      </thead>
      <tbody>
        ${
          rows.map((row, index) => html`
          <tr key=${key?.(row) ?? index}>
            ${
              columns.map(([title, cell, style]) =>
                html`<td class=${style} data-label=${title}><div>${cell(row, first + index)}</div></td>`
              )
            }
          </tr>`)
        }
      </tbody>
    </table></div>`;
}

/**
 * Ends a list that was cut. Without `onContinue`, the node returns no more.
 * @param {{ onContinue?: (() => void) | false, children: Html }} props
 */
export const CutList = ({ onContinue, children }) => html`
  <div class="row spread">
    <p class="soft">${children}</p>
    ${onContinue && html`<button type="button" onClick=${onContinue}>Show more</button>`}
  </div>`;

/** The column that was last sorted by. The table is rebuilt when the new rows arrive, and its button gets the focus back. */
let pendingFocus = "";

/**
 * @param {string} title
 * @param {string | undefined} style
 * @param {Sorting | undefined} sorting
 */
function header(title, style, sorting) {
  const key = sorting?.keys[title];
  if (!sorting || !key) return html`<th scope="col" class=${style}><span>${title}</span></th>`;
  const direction = key !== sorting.sort ? "none" : sorting.order === "desc" ? "descending" : "ascending";
  const sort = () => {
    pendingFocus = title;
    // Numbers start with the largest.
    sorting.set(key, (direction === "none" ? style === "number" : direction === "ascending") ? "desc" : "asc");
  };
  const refocus = (/** @type {HTMLElement | null} */ button) => {
    if (!button || pendingFocus !== title) return;
    pendingFocus = "";
    if (document.activeElement === document.body) button.focus();
  };
  return html`<th scope="col" class=${style} aria-sort=${direction}><button ref=${refocus} aria-label="Sort by ${title}" onClick=${sort}>${title}</button></th>`;
}

/**
 * @template T
 * @param {Pages<T>} pages
 * @param {Table<T> & { noun?: string, toolbar?: Html }} options `noun` names one row in the total
 */
export function pagedTable(pages, options) {
  const { data, last, number, previous, next } = pages;
  const empty = next ? "No match so far. Choose Next to continue the search." : options.empty;
  const { noun = "result", toolbar } = options;
  // A list without a total is a plain one, which the server cannot sort.
  const sorting = last?.total === undefined ? undefined : options.sorting;
  return html`
    ${
      Boolean(data?.total || toolbar) && html`
      <div class="row spread"><b class="total">${
        data?.total !== undefined && plural(data.total, noun)
      }</b><div class="row">${toolbar}</div></div>`
    }
    ${
      whenLoaded(
        pages,
        ({ items, unanswered }) => [unansweredNotice(unanswered), onePage(items, { ...options, empty, sorting })],
      )
    }
    ${pager(`Page ${number}${last ? `, ${plural(last.items.length, "row")}` : ""}`, previous, next)}`;
}
