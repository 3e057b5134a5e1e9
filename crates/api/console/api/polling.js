// Hooks that load data, refresh it while the tab is visible, and decide whether it is current. All views use them.

import { useEffect, useState } from "../ui/preact.js";
import { useStore } from "../ui/store.js";
import { health } from "./health.js";
import { ApiError, changes, request } from "./http.js";

export const FAST_MS = 2000;
const NORMAL_MS = 5000;
/** Loads when the view opens, after a change, when an outage begins or ends, and after a transient failure. */
export const ONCE = Infinity;
/** The pause is at least this many times the duration of the last load, so that open tabs cannot keep a node busy. */
const IDLE_FACTOR = 4;
const PAUSE_MAX_MS = 10_000;
/** Data is no longer current once its refresh is this late. */
const OVERDUE_MS = 8000;
/** The node answers these calls itself and names the nodes that are missing, so they are current without a quorum. */
const WITHOUT_QUORUM = ["alarms", "node-status"];
const TRANSIENT_STATUSES = [429, 502, 503, 504];

export const tabVisible = () => document.visibilityState === "visible";

/** @type {(error: unknown) => boolean} */
export const isNotFound = (error) => error instanceof ApiError && error.status === 404;

/** @type {(error: unknown) => boolean} */
const isTransient = (error) =>
  error instanceof ApiError && (error.code === "unreachable" || TRANSIENT_STATUSES.includes(error.status));

/**
 * Returns true if there is no current data, other than because the first load is in progress.
 * @type {(loaded: Loaded<unknown>) => boolean}
 */
export const isStale = ({ data, last, error }) => data === undefined && (last !== undefined || Boolean(error));

/**
 * @template T
 * @typedef {Omit<Loaded<T>, "data"> & { key: string | null, epoch?: number, isOverdue?: boolean }} State
 */

/**
 * @template T
 * @param {string | null} key identifies what is loaded; null loads nothing
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {number} [intervalMs]
 * @returns {Loaded<T>}
 */
export function useLoad(key, load, intervalMs = NORMAL_MS) {
  const [state, setState] = useState(/** @type {State<T>} */ ({ key }));
  const change = useStore(changes);
  const { outage, epoch } = useStore(health);

  useEffect(() => {
    if (key === null) return;
    const controller = new AbortController();
    const { signal } = controller;
    const markOverdue = () => setState((old) => ({ ...old, isOverdue: true }));
    let deadline = setTimeout(markOverdue, OVERDUE_MS);
    let timer = 0;

    const runIfVisible = () => {
      if (tabVisible()) run();
      else document.addEventListener("visibilitychange", runIfVisible, { once: true, signal });
    };

    const run = async () => {
      const started = performance.now();
      let repeatMs = intervalMs;
      try {
        const last = await load(signal);
        if (!signal.aborted) setState({ key, last, loadedAt: Date.now(), epoch });
      } catch (error) {
        if (intervalMs === ONCE && isTransient(error)) repeatMs = NORMAL_MS;
        // A deleted object has no last state to show.
        if (!signal.aborted) setState((old) => ({ ...(old.key === key && !isNotFound(error) && old), key, error }));
      }

      clearTimeout(deadline);
      if (signal.aborted || repeatMs === ONCE) return;

      const durationMs = performance.now() - started;
      const pauseMs = Math.max(repeatMs, Math.min(durationMs * IDLE_FACTOR, PAUSE_MAX_MS));
      timer = setTimeout(runIfVisible, pauseMs);
      deadline = setTimeout(markOverdue, pauseMs + durationMs + OVERDUE_MS);
    };
    run();

    return () => {
      controller.abort();
      clearTimeout(timer);
      clearTimeout(deadline);
    };
  }, [key, change, epoch]);

  if (key === null || state.key !== key) return {};

  const { last, loadedAt, error, isOverdue } = state;
  const isConfirmed = !outage || (outage.kind === "no_quorum" && WITHOUT_QUORUM.includes(key));
  const isCurrent = isConfirmed && !error && !isOverdue && state.epoch === epoch;
  return { data: isCurrent ? last : undefined, last, loadedAt, error };
}

/**
 * Polls one GET call.
 * @template {ApiPath} P
 * @param {P} path
 * @param {number} [intervalMs]
 * @returns {Loaded<ResponseOf<P>>}
 */
export function useQuery(path, intervalMs) {
  return useLoad(path, (signal) => request(path, { signal }), intervalMs);
}

/**
 * Like `useQuery`, but loads nothing unless `isEnabled`.
 * @template {ApiPath} P
 * @param {boolean} isEnabled
 * @param {P} path
 * @param {number} [intervalMs]
 * @returns {Loaded<ResponseOf<P>>}
 */
export function useQueryIf(isEnabled, path, intervalMs) {
  return useLoad(isEnabled ? path : null, (signal) => request(path, { signal }), intervalMs);
}
