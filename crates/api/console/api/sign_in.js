// Checks a credential with the node, and reads its role.

import { ApiError, request, segment } from "./http.js";
import { keep, session } from "./session.js";

/**
 * Returns null for a user of an external authenticator, whose role the API does not report.
 * @param {SignedIn} credential
 * @returns {Promise<string | null>}
 */
async function fetchRole({ header, name }) {
  // A token is `rct_<id>_<secret>`.
  /** @type {`${"tokens" | "users"}/${Segment}`} */
  const path = name === null ? `tokens/${segment(header.split("_")[1] ?? "")}` : `users/${segment(name)}`;
  try {
    return (await request(path, { headers: { Authorization: header } })).role;
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  }
}

/** @param {SignedIn} credential */
export async function signIn(credential) {
  keep({ ...credential, role: await fetchRole(credential) });
}

export async function loadRole() {
  const { credential } = session.value;
  if (!credential) return;
  // The views report a node that does not respond.
  const role = await fetchRole(credential).catch(() => credential.role);
  if (role !== credential.role && credential === session.value.credential) keep({ ...credential, role });
}
