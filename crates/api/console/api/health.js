// Checks that the node responds and has a quorum. Without a quorum, many calls still succeed with the node's old state.

import { useEffect } from "../ui/preact.js";
import { Store } from "../ui/store.js";
import { ApiError, describe, request } from "./http.js";
import { can } from "./permissions.js";

/** An outage is detected within the sum of these two, which must stay below ten seconds. */
const CHECK_INTERVAL_MS = 1500;
const CHECK_TIMEOUT_MS = 6000;

/** @typedef {{ kind: "unreachable" | "no_quorum", detail: string, since: number }} Outage */

/** `epoch` increases when an outage begins or ends. Data that was loaded in an earlier epoch is not current. */
export const health = new Store({ outage: /** @type {Outage | null} */ (null), epoch: 0 });

/**
 * Returns the node's description of a missing quorum, using a call that the credential may make.
 * @param {AbortSignal} signal
 */
async function missingQuorum(signal) {
  if (can("read")) return (await request("cluster", { signal })).missing_quorum;

  // The counts fail without a quorum.
  await request(can("status") ? "fleet-counts" : "whoami", { signal });
  return null;
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Omit<Outage, "since"> | null>}
 */
async function check(signal) {
  try {
    const missing = await missingQuorum(AbortSignal.any([signal, AbortSignal.timeout(CHECK_TIMEOUT_MS)]));
    return missing ? { kind: "no_quorum", detail: `This node has ${missing}.` } : null;
  } catch (error) {
    if (!(error instanceof ApiError)) return { kind: "unreachable", detail: "The node's response is incomplete." };
    if (error.code === "no_quorum") return { kind: "no_quorum", detail: "This node has no quorum." };

    // A node that denies the call is working.
    const isDenial = error.status >= 400 && error.status < 500 && error.code !== "gateway";
    return isDenial ? null : { kind: "unreachable", detail: describe(error) };
  }
}

/** @param {Omit<Outage, "since"> | null} found */
function record(found) {
  const { outage, epoch } = health.value;
  if (found?.detail === outage?.detail) return;

  health.set({
    outage: found && { ...found, since: outage?.since ?? Date.now() },
    epoch: found?.kind === outage?.kind ? epoch : epoch + 1,
  });
}

/** Keeps `health` current while the component is mounted and the tab is visible. */
export function useHealthCheck() {
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    let timer = 0;

    const run = async () => {
      if (document.hidden) return document.addEventListener("visibilitychange", run, { once: true, signal });

      const found = await check(signal);
      if (signal.aborted) return;

      record(found);
      timer = setTimeout(run, CHECK_INTERVAL_MS);
    };
    run();

    return () => {
      controller.abort();
      clearTimeout(timer);
      record(null);
    };
  }, []);
}
