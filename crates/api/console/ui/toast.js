// Short messages that confirm an action or report its failure.

import { html } from "./preact.js";
import { Store, useStore } from "./store.js";

const SHOWN_MS = 6000;
const TOASTS_MAX = 3;

const toasts = new Store(/** @type {{ text: string, tone: Tone }[]} */ ([]));

/**
 * @param {string} text
 * @param {Tone} [tone]
 */
export function toast(text, tone = "good") {
  const added = { text, tone };
  toasts.set([...toasts.value, added].slice(-TOASTS_MAX));
  setTimeout(() => toasts.set(toasts.value.filter((other) => other !== added)), SHOWN_MS);
}

export function Toasts() {
  return html`<div class="toasts" role="status">${
    useStore(toasts).map(({ text, tone }) => html`<p class=${tone}>${text}</p>`)
  }</div>`;
}
