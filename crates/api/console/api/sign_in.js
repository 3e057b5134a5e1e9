// Checks a credential with the node, and reads its role and limits.

import { ApiError, request } from "./http.js";
import { keep, session } from "./session.js";

/**
 * @param {SignedIn} credential
 * @returns {Promise<SignedIn>}
 */
async function withRole(credential) {
  const { role, scopes, fleets } = await request("whoami", { credential });
  return { ...credential, role, scopes, fleets };
}

/** @param {SignedIn} credential */
export async function signIn(credential) {
  const checked = await withRole(credential);
  if (checked.role === "client") throw new ApiError(403, "role_too_low", "The role client may not use the console.");
  keep(checked);
}

export async function loadRole() {
  const { credential } = session.value;
  if (!credential) return;
  // The views report a node that does not respond.
  const checked = await withRole(credential).catch(() => credential);
  if (JSON.stringify(checked) !== JSON.stringify(credential) && credential === session.value.credential) keep(checked);
}
