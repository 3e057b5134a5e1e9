// Checks and imports a sheet, in as many requests as the node needs.

import { open, query } from "../../api/http.js";
import { readJson } from "../../api/json.js";

/** Each request uploads the whole file. */
const REQUEST_TIMEOUT_MS = 180_000;

/** @typedef {{ name: string, blob: Blob, chosenAt: number }} Sheet */
/** @typedef {{ identities: Api.Imported, users: Api.Imported, fleet: string, warnings: Set<string> }} Totals */

/**
 * @param {string} path
 * @param {Sheet} sheet
 * @param {AbortSignal} signal
 */
async function upload(path, sheet, signal) {
  const bounded = AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]);
  return readJson(await open(path, { method: "POST", body: sheet.blob, signal: bounded }));
}

/**
 * Comparing many passwords takes several requests.
 * @param {Sheet} sheet
 * @param {Params} params
 * @param {AbortSignal} signal
 */
export async function checkAll(sheet, params, signal) {
  /** @type {Api.SheetCheck} */
  const check = await upload(`device-sheets/check${query(params)}`, sheet, signal);

  while (typeof check.next === "number") {
    /** @type {Api.SheetCheck} */
    const step = await upload(`device-sheets/check${query({ ...params, from: check.next })}`, sheet, signal);
    check.errors.push(...step.errors);
    check.plan.findings.push(...step.plan.findings);
    check.plan.confirm += `,${step.plan.confirm}`;
    check.next = step.next;
  }

  return check;
}

/**
 * @param {Sheet} sheet
 * @param {Params} params
 * @param {AbortSignal} signal
 * @param {(imported: number) => void} onProgress
 * @returns {Promise<Totals>}
 */
export async function importAll(sheet, params, signal, onProgress) {
  /** @type {() => Api.Imported} */
  const none = () => ({ created: 0, updated: 0, unchanged: 0 });
  /** @type {Totals} */
  const totals = { identities: none(), users: none(), fleet: String(params.fleet ?? ""), warnings: new Set() };

  /** @type {number | null | undefined} */
  let from = 0;
  let confirm = params.confirm;
  while (typeof from === "number") {
    onProgress(from);
    /** @type {Api.SheetImported} */
    const step = await upload(`device-sheets${query({ ...params, from, confirm })}`, sheet, signal);

    for (const part of /** @type {const} */ (["identities", "users"])) {
      totals[part].created += step[part].created;
      totals[part].updated += step[part].updated;
      totals[part].unchanged += step[part].unchanged;
      for (const warning of step[part].warnings ?? []) totals.warnings.add(warning);
    }
    from = step.next;
    confirm = step.confirm;
  }

  return totals;
}
