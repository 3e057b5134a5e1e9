// Formats numbers, times and codes for display.

const INTEGER = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const DECIMAL = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const CLOCK = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", year: "numeric" });
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];
export const NONE = "–";

/** @typedef {(value: number | null | undefined) => string} Formatter */

/** @type {(format: (value: number) => string) => Formatter} */
const optional = (format) => (value) => (value === null || value === undefined ? NONE : format(value));

/**
 * Given as text, a `LargeInteger` keeps its digits.
 * @type {(value: number | import("../api/json.js").LargeInteger | null | undefined) => string}
 */
export const number = (
  value,
) => (value === null || value === undefined ? NONE : INTEGER.format(/** @type {`${number}`} */ (String(value))));

export const rate = optional((value) => (value < 100 ? DECIMAL : INTEGER).format(value));

export const bytes = optional((value) => {
  const unit = Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${DECIMAL.format(value / 1024 ** unit)} ${BYTE_UNITS[unit]}`;
});

export const date = optional((ms) => DAY.format(ms));

/** The time of day, with the date unless it is today. */
export const time = optional((
  ms,
) => (DAY.format(ms) === DAY.format(Date.now()) ? CLOCK.format(ms) : `${DAY.format(ms)}, ${CLOCK.format(ms)}`));

export const preciseTime = optional((ms) => `${time(ms)}.${String(ms % 1000).padStart(3, "0")}`);

/** The two largest units of a duration in milliseconds. */
export const duration = optional((ms) => {
  const s = Math.max(0, Math.round(ms / 1000));
  /** @type {[number, string][]} */
  const parts = [
    [Math.floor(s / 86400), "d"],
    [Math.floor(s / 3600) % 24, "h"],
    [Math.floor(s / 60) % 60, "min"],
    [s % 60, "s"],
  ];
  const first = parts.findIndex(([count]) => count > 0);
  return first < 0
    ? "0 s"
    : parts.slice(first, first + 2).filter(([count]) => count > 0).map((part) => part.join(" ")).join(" ");
});

export const ago = optional((ms) => `${duration(Date.now() - ms)} ago`);

/** @type {(count: number, one: string, many?: string) => string} */
export const plural = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/** @type {(text: string) => string} */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Turns a code such as `queue_full` into "Queue full".
 * @param {string} code
 */
export const words = (code) => capitalize(code.toLowerCase().replace(/[_.-]/g, " "));

/** @type {Record<string, string>} */
const DISCONNECT_REASONS = {
  normal: "The client disconnected",
  takeovered: "A new connection took over the session",
  discarded: "A new connection requested a clean start",
  kicked: "Kicked by an operator",
  keepalive_timeout: "Keep-alive timeout",
  connection_lost: "Connection lost",
  protocol_error: "Protocol error",
  not_authorized: "No longer authorized",
  authentication_expired: "Credentials expired",
  quota_exceeded: "Quota exceeded",
  server_shutdown: "Its node was stopped or drained",
  node_lost: "Its node failed",
};

export const disconnectReason = (/** @type {string} */ code) => DISCONNECT_REASONS[code] ?? words(code);

/** @type {Record<number, string>} */
const PROTOCOLS = { 3: "MQTT 3.1", 4: "MQTT 3.1.1", 5: "MQTT 5" };

/** @type {Formatter} */
export const protocol = (version) => PROTOCOLS[version ?? 0] ?? NONE;
