// Lists that the server pages. The browser holds one page at a time.

import { useState } from "../ui/preact.js";
import { query, request } from "./http.js";
import { useLoad } from "./polling.js";

const PAGE_SIZE = 50;
const NARROW_PAGE_SIZE = 10;
/** At this width the stylesheet turns each row into a card of several lines. */
const NARROW = "(max-width: 760px)";
/** A page may be short or empty before the end of a list. At most this many requests try to fill it. */
const REQUESTS_PER_PAGE_MAX = 5;

/** The size is fixed while a list is open, so that turning a phone does not move rows to other pages. */
export const usePageSize = () => useState(matchMedia(NARROW).matches ? NARROW_PAGE_SIZE : PAGE_SIZE)[0];

/**
 * @template T
 * @typedef {(cursor: string | null, limit: number, signal: AbortSignal) => Promise<Slice<T>>} Fetcher
 */

/**
 * @template T
 * @param {string | null} key identifies the list and its filters; a new key returns to the first page
 * @param {Fetcher<T>} fetchSlice
 * @param {number} [intervalMs]
 * @returns {Pages<T>}
 */
export function usePages(key, fetchSlice, intervalMs) {
  const size = usePageSize();
  const [trail, setTrail] = useState({ key, cursors: /** @type {string[]} */ ([]) });
  if (trail.key !== key) setTrail({ key, cursors: [] });
  const cursors = trail.key === key ? trail.cursors : [];
  const cursor = cursors.at(-1) ?? null;
  const loaded = useLoad(
    key === null ? null : JSON.stringify([key, cursor]),
    (signal) => fill(fetchSlice, cursor, size, signal),
    intervalMs,
  );
  const next = loaded.last?.next ?? null;
  return {
    ...loaded,
    number: cursors.length + 1,
    previous: cursors.length ? () => setTrail({ key, cursors: cursors.slice(0, -1) }) : undefined,
    next: next === null ? undefined : () => setTrail({ key, cursors: [...cursors, next] }),
  };
}

/**
 * @template T
 * @param {Fetcher<T>} fetchSlice
 * @param {string | null} cursor
 * @param {number} size
 * @param {AbortSignal} signal
 */
async function fill(fetchSlice, cursor, size, signal) {
  /** @type {Slice<T> & { next: string | null, unanswered: string[] }} */
  const page = { items: [], next: cursor, unanswered: [] };
  for (let sent = 0; sent < REQUESTS_PER_PAGE_MAX && page.items.length < size; sent++) {
    const slice = await fetchSlice(page.next, size - page.items.length, signal);
    page.items.push(...slice.items);
    page.unanswered = [...new Set([...page.unanswered, ...(slice.unanswered ?? [])])];
    page.total ??= slice.total;
    page.incomplete ||= slice.incomplete;
    page.next = slice.next ?? null;
    if (page.next === null) break;
  }
  return page;
}

/**
 * Pages through one list call.
 * @template {PagedPath} P
 * @template {keyof ResponseOf<P> & string} F
 * @param {P} path
 * @param {{ field: F, cursor?: string, params?: Params, intervalMs?: number }} list
 *   `field` holds the items in the response, and `cursor` is the parameter that selects the page
 * @returns {Pages<FieldOf<ResponseOf<P>[F], number>>}
 */
export function useList(path, { field, cursor: parameter = "after", params = {}, intervalMs }) {
  return usePages(path + query(params), async (cursor, limit, signal) => {
    const search = query({ ...params, limit, [parameter]: cursor ?? params[parameter] });
    const page =
      /** @type {Values & Pick<Api.Topics | Api.SharedGroups, "unanswered">} */ (await request(`${path}${search}`, {
        signal,
      }));
    const { unanswered, incomplete } = page;
    return {
      items: page[field],
      next: page.next ?? page.cursor ?? null,
      unanswered,
      incomplete,
      total: page.total ?? undefined,
    };
  }, intervalMs);
}
