// Saves data as a file. A plain link cannot download from the API, because it sends no Authorization header.

import { open } from "../api/http.js";

/** The browser has started to write the file by then. */
const URL_LIFETIME_MS = 60_000;
const TRANSFER_TIMEOUT_MS = 60 * 60_000;

/**
 * @param {string} name
 * @param {Blob} content
 */
export function save(name, content) {
  const href = URL.createObjectURL(content);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}

/**
 * Saves a response once it is complete, so that a failure leaves no truncated file. Returns its size.
 * @param {string} path
 * @param {string} name
 */
export async function download(path, name) {
  const response = await open(path, { signal: AbortSignal.timeout(TRANSFER_TIMEOUT_MS) });
  const content = await response.blob().catch(() => {
    throw new Error("The download was interrupted, or is too large for the browser. Nothing was saved.");
  });
  save(name, content);
  return content.size;
}
