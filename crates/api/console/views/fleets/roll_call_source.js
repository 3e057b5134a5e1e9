// Requests the roll call of a fleet or a sheet, as JSON or as a CSV file.

import { open, query, segment } from "../../api/http.js";
import { readJson } from "../../api/json.js";
import { href } from "../../router.js";
import { save } from "../../ui/download.js";
import { toast } from "../../ui/toast.js";

/** Each load scans all the devices. */
export const SCAN_MS = 10_000;
const SCAN_TIMEOUT_MS = 60_000;
export const ROLL_CALL_SUFFIX = "/roll-call";

/**
 * @typedef {{ name: string, clientIds?: string[] }} Roster a fleet, or a sheet if it has client ids
 * @typedef {{ label?: string, value?: string, after?: string | null, limit?: number, format?: "csv" }} Selection
 */

/** @type {(fleet: string, params?: Params) => string} */
export const rollCallHref = (fleet, params = {}) => `${href("fleets", fleet)}${ROLL_CALL_SUFFIX}${query(params)}`;

/** @type {(roster: Roster, selection: Selection, signal?: AbortSignal) => Promise<Response>} */
function send({ name, clientIds }, selection, signal) {
  // An empty value selects the devices that lack the label, but `query` omits it.
  const search = `${query(selection)}${selection.value === "" ? "&value=" : ""}`;
  const timeout = AbortSignal.timeout(SCAN_TIMEOUT_MS);
  const call = { signal: signal ? AbortSignal.any([signal, timeout]) : timeout };

  if (clientIds) return open(`roll-call${search}`, { ...call, method: "POST", body: { client_ids: clientIds } });
  return open(`fleets/${segment(name)}/roll-call${search}`, call);
}

/** @type {(roster: Roster, selection: Selection, signal: AbortSignal) => Promise<Api.RollCall>} */
export const readRollCall = async (roster, selection, signal) => readJson(await send(roster, selection, signal));

/** @type {(roster: Roster, selection: Selection) => Promise<void>} */
export async function exportCsv(roster, selection) {
  const content = await (await send(roster, { ...selection, format: "csv" })).blob();
  const subject = selection.label && selection.value === undefined ? `by-${selection.label}` : "missing";
  const name = `${roster.name.replace(/\.\w+$/, "")}-${subject}.csv`;

  save(name, content);
  toast(`Exported ${name}.`);
}
