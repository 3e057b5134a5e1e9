// Parses JSON without rounding 64-bit integers. The linter forbids every other parser in the console.

/** Shorter integers are always exact as a `number`. */
const LONG_DIGITS = /\d{16}/;
const INTEGER = /^-?\d+$/;

/** An integer that a `number` cannot hold. It prints and serializes exactly, and only arithmetic rounds it. */
export class LargeInteger {
  /** @param {string} digits */
  constructor(digits) {
    this.digits = digits;
  }

  valueOf() {
    return Number(this.digits);
  }

  toString() {
    return this.digits;
  }

  toJSON() {
    return JSON.rawJSON(this.digits);
  }
}

/**
 * Converts the text of a number field or of a JSON number.
 * @type {(text: string) => number | LargeInteger}
 */
export function parseNumber(text) {
  const value = Number(text);
  return Number.isSafeInteger(value) || !INTEGER.test(text) ? value : new LargeInteger(String(BigInt(text)));
}

/**
 * A browser that does not pass the source text rounds the number.
 * @type {(key: string, value: unknown, context?: { source?: string }) => unknown}
 */
const keepDigits = (_key, value, context) =>
  typeof value === "number" && context?.source ? parseNumber(context.source) : value;

/**
 * A reviver makes parsing several times slower, so only a text with long numbers gets one.
 * @type {(text: string) => any}
 */
export const parseJson = (text) => JSON.parse(text, LONG_DIGITS.test(text) ? keepDigits : undefined);

/**
 * Returns null if the response has no body.
 * @param {Response} response
 */
export const readJson = async (response) => parseJson((await response.text()) || "null");
