// Lists that the server filters, sorts and counts for the whole cluster.

import { setParams } from "../router.js";

/** Each load of a search reads every record, so it repeats less often than other loads. */
export const SEARCH_MS = 10_000;

/** @type {(name: string, text: string) => boolean} */
export const contains = (name, text) => name.toLowerCase().includes(text.toLowerCase());

/**
 * Keeps the order of a list in the URL.
 * @param {Values} params
 * @param {string} initial the sort key if the URL has none
 * @param {Sorting["keys"]} keys
 * @returns {Sorting}
 */
export function sortingOf(params, initial, keys) {
  return {
    keys,
    sort: params.sort || initial,
    order: params.order || "asc",
    set: (sort, order) => setParams({ ...params, sort, order }),
  };
}
