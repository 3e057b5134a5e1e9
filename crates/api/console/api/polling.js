// Hooks that load data and keep it current while the tab is visible.

import { useEffect, useState } from "../ui/preact.js";
import { useStore } from "../ui/store.js";
import { changes, request } from "./http.js";

export const FAST_MS = 2000;
const NORMAL_MS = 5000;
/** Loads only when the view opens, and after a change. */
export const ONCE = Infinity;
/** The pause is at least this many times the duration of the last load, so that open tabs cannot keep a node busy. */
const IDLE_FACTOR = 4;
const PAUSE_MAX_MS = 10_000;

export const tabVisible = () => document.visibilityState === "visible";

/**
 * After a failure, `data` keeps the last result and `error` is set.
 * @template T
 * @param {string | null} key identifies what is loaded; null loads nothing
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {number} [intervalMs]
 * @returns {Loaded<T>}
 */
export function useLoad(key, load, intervalMs = NORMAL_MS) {
  const [state, setState] = useState(/** @type {Loaded<T> & { key: string | null }} */ ({ key }));
  const change = useStore(changes);
  useEffect(() => {
    if (key === null) return;
    const controller = new AbortController();
    const { signal } = controller;
    let timer = 0;
    const runIfVisible = () => {
      if (tabVisible()) run();
      else document.addEventListener("visibilitychange", runIfVisible, { once: true, signal });
    };
    const run = async () => {
      const started = performance.now();
      try {
        const data = await load(signal);
        if (!signal.aborted) setState({ key, data });
      } catch (error) {
        if (!signal.aborted) setState((last) => ({ key, data: last.key === key ? last.data : undefined, error }));
      }
      if (signal.aborted || intervalMs === ONCE) return;
      timer = setTimeout(
        runIfVisible,
        Math.max(intervalMs, Math.min((performance.now() - started) * IDLE_FACTOR, PAUSE_MAX_MS)),
      );
    };
    run();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [key, change]);
  return state.key === key ? state : {};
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
