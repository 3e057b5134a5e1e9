// Lists that the server filters, sorts and counts for the whole cluster.

import { setParams } from "../router.js";
import { ApiError } from "./http.js";

/** Each load of a search reads every record, so it repeats less often than other loads. */
export const SEARCH_MS = 10_000;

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

/**
 * A cluster cannot search during an upgrade. It then shows the plain list, unless that would ignore one of `criteria`.
 * @template T
 * @param {Promise<Slice<T>>} search
 * @param {unknown[]} criteria
 * @param {() => Promise<Slice<T>>} plainList
 */
export async function orPlainList(search, criteria, plainList) {
  try {
    return await search;
  } catch (error) {
    const unsupported = error instanceof ApiError && ["older_members", "not_found", "bad_cursor"].includes(error.code);
    if (!unsupported || criteria.some(Boolean)) throw error;
    return plainList();
  }
}
