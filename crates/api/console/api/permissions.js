// What the signed-in credential may do. This only decides what the console offers: the node checks every call.

import { ROLES, session } from "./session.js";

/**
 * @typedef {object} Requirement
 * @property {string} role the lowest one
 * @property {string[]} [scopes] a token with scopes needs one of these, so it is denied if there are none
 * @property {boolean} [servesFleets] true if a credential that is limited to fleets is accepted
 */

/** Each route of the API has one of these requirements. */
const REQUIREMENTS = /** @satisfies {Record<string, Requirement>} */ ({
  status: { role: "viewer", scopes: ["status", "read"], servesFleets: true },
  read: { role: "viewer", scopes: ["read"] },
  call: { role: "operator", scopes: ["call"], servesFleets: true },
  publish: { role: "operator", scopes: ["publish"] },
  viewer: { role: "viewer" },
  operator: { role: "operator" },
  admin: { role: "admin" },
});

/** @typedef {keyof typeof REQUIREMENTS} Permission */

/**
 * An unknown role is offered everything.
 * @type {(needed: string) => boolean}
 */
export const hasRole = (needed) => ROLES.indexOf(session.value.credential?.role ?? "admin") >= ROLES.indexOf(needed);

/** @param {Permission} permission */
export function can(permission) {
  /** @type {Requirement} */
  const { role, scopes = [], servesFleets = false } = REQUIREMENTS[permission];
  const { scopes: held, fleets } = session.value.credential ?? {};

  const hasScope = !held || held.some((scope) => scopes.includes(scope));
  return hasRole(role) && hasScope && (servesFleets || !fleets);
}

/** @param {Permission} permission */
export function describeRequirement(permission) {
  /** @type {Requirement} */
  const { role, scopes, servesFleets } = REQUIREMENTS[permission];
  const { scopes: held, fleets } = session.value.credential ?? {};

  const parts = [
    `the role ${role} or above`,
    held && (scopes ? `the scope ${scopes.join(" or ")}` : "a credential without scopes"),
    fleets && !servesFleets && "access to all fleets",
  ];
  return new Intl.ListFormat("en-GB").format(parts.filter((part) => typeof part === "string"));
}
