// Lossless conversions between bytes and their text, hex and Base64 forms.

import { parseJson } from "../api/json.js";

/** Deeper JSON is not indented further, which bounds the size of the output. */
const INDENT_LEVELS_MAX = 20;

export const utf8 = (/** @type {string} */ text) => new TextEncoder().encode(text);

export const toBase64 = (/** @type {Uint8Array} */ data) =>
  btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));

export const toHex = (/** @type {Uint8Array} */ data) =>
  Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** @param {string} text */
export function fromBase64(text) {
  try {
    return Uint8Array.from(atob(text), (char) => char.charCodeAt(0));
  } catch {
    throw new Error("The payload is not valid Base64.");
  }
}

/** @param {string} text */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) {
    throw new Error("The payload is not valid hex: use pairs of the digits 0-9 and a-f.");
  }
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/**
 * Returns null unless the bytes are valid UTF-8. A byte-order mark is kept.
 * @param {Uint8Array} data
 */
export function toText(data) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
  } catch {
    return null;
  }
}

/** @param {MessagePayload} message */
export function payloadBytes({ payload, payload_base64 }) {
  return typeof payload_base64 === "string" ? fromBase64(payload_base64) : utf8(payload ?? "");
}

/** @param {string} text */
export function isJson(text) {
  try {
    parseJson(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON token by token. Parsing and printing it would round large numbers and drop duplicate keys.
 * @param {string} text
 */
export function indentJson(text) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, INDENT_LEVELS_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (["{", "[", ","].includes(token)) return token + newline();
    if (token === "}" || token === "]") return newline() + token;
    return token === ":" ? ": " : token.trim();
  });
}
