// Durations in forms, written as on the command line: 90s, 10m, 6h or 2d.

/** @type {Record<string, number>} */
const UNITS = { d: 86400, h: 3600, m: 60, s: 1 };

/** @type {(name: string, label: string) => Field} */
export const durationField = (name, label) => ({ name, label, required: true, hint: "Such as 90s, 10m, 6h or 2d." });

/** @param {string} text */
export function parseSeconds(text) {
  const match = /^(\d+) *([dhs]|m(?:in)?)$/.exec(text.trim());
  if (!match) throw new Error(`"${text}" is not a duration. Use a whole number and s, m, h or d.`);
  return Number(match[1]) * UNITS[match[2][0]];
}

/** @param {number} seconds */
export function formatSeconds(seconds) {
  const [unit, size] = Object.entries(UNITS).find(([, one]) => seconds > 0 && seconds % one === 0) ?? ["s", 1];
  return `${seconds / size}${unit}`;
}
