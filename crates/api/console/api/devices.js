// Finds devices by a part of their id. The node's search has only clients, so this adds those that never connected.

import { query, request, segment } from "./http.js";
import { can } from "./permissions.js";

/** The largest page of the API's lists. */
const PAGE_MAX = 1000;
/** Searching a fleet scans all its devices. */
const SEARCHED_FLEETS_MAX = 5;

/** @typedef {{ ids: string[], isComplete: boolean }} Matches */
/** @typedef {{ id: string, state: "online" | "offline" | "never_connected" }} Found */

/** @type {(filter: { prefix?: string, text?: string }, signal: AbortSignal) => Promise<Matches>} */
async function identities(filter, signal) {
  const page = await request(`device-identities${query({ ...filter, limit: PAGE_MAX })}`, { signal });
  return { ids: page.device_identities.map(({ client_id }) => client_id), isComplete: !page.next };
}

/** @type {(text: string, signal: AbortSignal) => Promise<Matches>} */
async function neverConnectedInFleets(text, signal) {
  const counts = await request("fleet-counts", { signal });
  const fleets = counts.fleets.filter(({ never_connected }) => never_connected > 0);
  const search = query({ state: "never_connected", search: text, limit: PAGE_MAX });

  /** @type {Matches} */
  const matches = { ids: [], isComplete: fleets.length <= SEARCHED_FLEETS_MAX && counts.not_ready.length === 0 };
  for (const { fleet } of fleets.slice(0, SEARCHED_FLEETS_MAX)) {
    const page = await request(`fleets/${segment(fleet)}/devices${search}`, { signal });
    matches.ids.push(...page.devices.map(({ client_id }) => client_id));
    matches.isComplete &&= !page.cursor;
  }
  return matches;
}

/** @type {(text: string, signal: AbortSignal) => Promise<Matches>} */
export async function findNeverConnected(text, signal) {
  const { ids, isComplete } = await (can("read") ? identities({ text }, signal) : neverConnectedInFleets(text, signal));
  if (ids.length === 0) return { ids, isComplete };

  const body = { client_ids: [...new Set(ids)] };
  const { missing } = await request(`roll-call${query({ limit: ids.length })}`, { method: "POST", body, signal });
  const neverConnected = missing.filter(({ state }) => state === "never_connected");
  return { ids: neverConnected.map(({ client_id }) => client_id), isComplete };
}

/**
 * Without the scope `read`, the text must be the start of the id.
 * @type {(text: string, limit: number, signal: AbortSignal) => Promise<Found[]>}
 */
async function findClients(text, limit, signal) {
  const { clients } = can("read")
    ? await request(`search/clients${query({ text, limit })}`, { signal })
    : await request(`clients${query({ prefix: text, limit })}`, { signal });
  return clients.map(({ client_id, online }) => ({ id: client_id, state: online ? "online" : "offline" }));
}

/**
 * Returns at most `limit` devices, starting with the one that has exactly this id.
 * @type {(text: string, limit: number, signal: AbortSignal) => Promise<{ devices: Found[], hasMore: boolean }>}
 */
export async function findDevices(text, limit, signal) {
  const [clients, others] = await Promise.all([findClients(text, limit + 1, signal), findNeverConnected(text, signal)]);

  const all = [...clients, ...others.ids.map((id) => /** @type {Found} */ ({ id, state: "never_connected" }))];
  all.sort((one, other) => Number(other.id === text) - Number(one.id === text));
  return { devices: all.slice(0, limit), hasMore: all.length > limit };
}

/**
 * Returns ids that may be what a mistyped text means: those that share its first half, and the first of all.
 * @type {(text: string, signal: AbortSignal) => Promise<string[]>}
 */
export async function similarDeviceIds(text, signal) {
  const chars = [...text.trim()];
  const ids = [];
  for (const prefix of new Set([chars.slice(0, chars.length / 2).join(""), ""])) {
    const { clients } = await request(`clients${query({ prefix, limit: PAGE_MAX })}`, { signal });
    ids.push(...clients.map(({ client_id }) => client_id));
    if (can("read")) ids.push(...(await identities({ prefix }, signal)).ids);
  }
  return ids;
}
