// The state of a live stream, and the controls of its log.

import { number } from "./format.js";
import { badge } from "./parts.js";
import { html } from "./preact.js";

/** @type {Record<string, [Tone, string]>} */
const STATES = {
  starting: ["plain", "Starting"],
  live: ["good", "Live"],
  unknown: ["warn", "Unknown"],
  ended: ["plain", "Ended"],
  failed: ["bad", "Failed"],
};

/** @param {import("../api/streams.js").StreamStatus} status */
export function streamStatus({ state, message, warning }) {
  return html`
    <span class="row stream" role="status">
      ${state !== "idle" && badge(...STATES[state])}
      ${message && html`<span class="soft">${message}</span>`}
      ${warning && html`<span class="warning">${warning}</span>`}
    </span>`;
}

/** @param {Log<any>} log */
export function logControls({ entries, total, paused, setPaused, clear }) {
  return (total > 0 || paused) && html`
    <span class="soft">${entries.length < total && `Newest ${entries.length} of `}${number(total)}</span>
    <button onClick=${() => setPaused(!paused)}>${paused ? "Resume" : "Pause"}</button>
    <button onClick=${clear}>Clear</button>`;
}
