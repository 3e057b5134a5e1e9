// Asks again and again, one question at a time, and not while nobody looks.

/**
 * Calls `question` at once and then `every` milliseconds after each answer, until the signal ends it.
 * @param {() => Promise<void>} question
 * @param {number} every
 * @param {AbortSignal} signal
 */
export function poll(question, every, signal) {
  /** @type {number | undefined} */
  let timer;
  const again = async () => {
    if (!document.hidden) await question().catch((error) => { if (error.name !== "AbortError") throw error; });
    if (!signal.aborted) timer = setTimeout(again, every);
  };
  signal.addEventListener("abort", () => clearTimeout(timer));
  again();
}
