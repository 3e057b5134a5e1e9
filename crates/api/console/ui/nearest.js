// Finds the value that a mistyped text most likely means.

/** Bounds the cost of one comparison. */
const COMPARED_CHARS_MAX = 100;
/** A value is suggested if at most one in this many characters of the text is wrong. */
const CHARS_PER_EDIT = 3;

const comparable = (/** @type {string} */ text) => [...text.trim().toLowerCase()].slice(0, COMPARED_CHARS_MAX);

/**
 * Returns the edit distance from `text` to the best-matching part of `value`, because most filters match a part.
 * @type {(text: string[], value: string[]) => number}
 */
function distanceToPart(text, value) {
  let row = Array(value.length + 1).fill(0);
  for (const [index, char] of text.entries()) {
    const next = [index + 1];
    for (const [column, other] of value.entries()) {
      next.push(Math.min(row[column] + (char === other ? 0 : 1), row[column + 1] + 1, next[column] + 1));
    }
    row = next;
  }

  return Math.min(...row);
}

/**
 * Returns nothing if no value is similar, or if the text itself is one of the values.
 * @type {(text: string, values: string[]) => string | undefined}
 */
export function nearest(text, values) {
  const wanted = comparable(text);
  if (wanted.length === 0 || values.includes(text)) return undefined;

  const ranked = values.map((value) => {
    const chars = comparable(value);
    return { value, edits: distanceToPart(wanted, chars), lengthGap: Math.abs(chars.length - wanted.length) };
  });
  const [best] = ranked.sort((one, other) => one.edits - other.edits || one.lengthGap - other.lengthGap);

  const editsMax = Math.min(Math.ceil(wanted.length / CHARS_PER_EDIT), wanted.length - 1);
  return best?.edits <= editsMax ? best.value : undefined;
}
