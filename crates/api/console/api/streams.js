// Streaming responses. They use fetch, because EventSource cannot send an Authorization header.

import { useEffect, useRef, useState } from "../ui/preact.js";
import { useStore } from "../ui/store.js";
import { health } from "./health.js";
import { describe, open, query, reload } from "./http.js";
import { parseJson } from "./json.js";
import { tabVisible } from "./polling.js";

/** Nodes send a heartbeat at least every 10 s. */
const SILENCE_TIMEOUT_MS = 30_000;
/** The largest MQTT packet, with every byte escaped in JSON. */
const LINE_CHARS_MAX = 100_000_000;
const RECONNECT_MS = 5000;
/** Streams render at most once in this time, however fast entries arrive. */
const RENDER_INTERVAL_MS = 150;
const ENTRIES_MAX = 200;
/** Limits the payloads that a log holds. The newest entry is always kept. */
const LOG_CHARS_MAX = 32_000_000;

/**
 * Yields the lines of a response that are not empty.
 * @param {string} path
 * @param {AbortSignal} signal
 */
async function* lines(path, signal) {
  const own = new AbortController();
  const watch = () =>
    setTimeout(() => own.abort(new DOMException("The node stopped responding.", "TimeoutError")), SILENCE_TIMEOUT_MS);
  let timer = watch();
  try {
    const { body } = await open(path, { signal: AbortSignal.any([signal, own.signal]) });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    let partial = "";
    while (reader) {
      const { value } = await reader.read().catch(() => ({ value: undefined }));
      if (value === undefined) return;
      clearTimeout(timer);
      timer = watch();
      const parts = value.split("\n");
      parts[0] = partial + parts[0];
      partial = parts.pop() ?? "";
      if (partial.length > LINE_CHARS_MAX) throw new Error("The node sent a line that is too long.");
      yield* parts.filter(Boolean);
    }
  } finally {
    clearTimeout(timer);
    own.abort();
  }
}

/** @typedef {{ state: "idle" | "starting" | "live" | "unknown" | "ended" | "failed", message?: string, warning?: string }} StreamStatus */

/** @type {(status: StreamStatus) => boolean} */
export const isOpen = ({ state }) => state === "starting" || state === "live" || state === "unknown";

/**
 * Reads a stream of JSON Lines with `notice` lines, until `path` changes or the view closes.
 * @template T
 * @param {string | null} path
 * @param {(entry: T) => void} onEntry
 */
export function useStream(path, onEntry) {
  const [status, setStatus] = useState(/** @type {StreamStatus} */ ({ state: "idle" }));
  useEffect(() => {
    setStatus({ state: path === null ? "idle" : "starting" });
    if (path === null) return;
    const controller = new AbortController();
    const update = (/** @type {Partial<StreamStatus>} */ change) => {
      if (!controller.signal.aborted) setStatus((last) => ({ ...last, ...change }));
    };
    (async () => {
      for await (const line of lines(path, controller.signal)) {
        /** @type {T & Partial<Api.Notice>} */
        const entry = parseJson(line);
        if (entry.notice === "ended") return update({ state: "ended", message: entry.message });
        if (entry.notice === "started") update({ state: "live" });
        else if (entry.notice) update({ warning: entry.message });
        else onEntry(entry);
      }
      update({ state: "failed", message: "The stream was interrupted." });
    })().catch((error) => update({ state: "failed", message: describe(error) }));
    return () => controller.abort();
  }, [path]);

  // A node in an outage may keep a stream open although it can no longer fill it.
  const { outage } = useStore(health);
  return outage && status.state === "live" ? /** @type {StreamStatus} */ ({ ...status, state: "unknown" }) : status;
}

/**
 * Holds the newest entries of a stream, newest first. While it is paused, it collects entries but shows no new ones.
 * @template {MessagePayload} T
 * @returns {Log<T>}
 */
export function useLog() {
  const held = useRef({ entries: /** @type {(T & { serial: number })[]} */ ([]), total: 0, chars: 0 }).current;
  const [shown, setShown] = useState({ entries: held.entries.slice(), total: 0 });
  const [paused, setPaused] = useState(false);
  const snapshot = () => ({ entries: held.entries.toReversed(), total: held.total });
  useEffect(() => {
    if (paused) return;
    const timer = setInterval(
      () => setShown((last) => (last.total === held.total ? last : snapshot())),
      RENDER_INTERVAL_MS,
    );
    return () => clearInterval(timer);
  }, [paused]);
  const size = (/** @type {MessagePayload | undefined} */ entry) =>
    (entry?.payload ?? entry?.payload_base64 ?? "").length;
  return {
    ...shown,
    paused,
    setPaused,
    add(entry) {
      held.entries.push({ ...entry, serial: ++held.total });
      held.chars += size(entry);
      while (held.entries.length > ENTRIES_MAX || (held.chars > LOG_CHARS_MAX && held.entries.length > 1)) {
        held.chars -= size(held.entries.shift());
      }
    },
    clear() {
      Object.assign(held, { entries: [], total: 0, chars: 0 });
      setShown(snapshot());
    },
  };
}

/**
 * Reloads the view as soon as the client connects or disconnects. Polling covers the times without a stream.
 * @param {string} clientId
 */
export function useReloadOnTransition(clientId) {
  useEffect(() => {
    let controller = new AbortController();
    let retry = 0;
    let pending = 0;
    const stop = () => {
      controller.abort();
      clearTimeout(retry);
    };
    const follow = async () => {
      stop();
      // A browser has only six connections to a host, which hidden tabs must not use up.
      if (!tabVisible()) return;
      const { signal } = (controller = new AbortController());
      try {
        for await (const line of lines(`presence/events${query({ client_id: clientId })}`, signal)) {
          if (!line.startsWith("event: client_")) continue;
          // A client in a reconnect loop must not cancel every load before it completes.
          clearTimeout(pending);
          pending = setTimeout(reload, RENDER_INTERVAL_MS);
        }
      } catch {
        // Polling reports the failure.
      }
      if (!signal.aborted) retry = setTimeout(follow, RECONNECT_MS);
    };
    follow();
    document.addEventListener("visibilitychange", follow);
    return () => {
      stop();
      clearTimeout(pending);
      document.removeEventListener("visibilitychange", follow);
    };
  }, [clientId]);
}
