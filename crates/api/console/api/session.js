// The signed-in user and their role. The credential is kept until this tab closes; `tabs.js` passes it to new ones.

import { toBase64, utf8 } from "../ui/bytes.js";
import { Store } from "../ui/store.js";
import { parseJson } from "./json.js";

const KEY = "rollcall.credential";
/** Local storage has the time of the last sign-out, and session storage has the value that it had at the sign-in. */
const SIGN_OUT_KEY = `rollcall.sign-out:${location.pathname}`;
export const ROLES = ["client", "viewer", "operator", "admin"];

const lastSignOut = () => localStorage.getItem(SIGN_OUT_KEY) ?? "";

export const recordSignOut = () => localStorage.setItem(SIGN_OUT_KEY, String(Date.now()));

/** A closed or discarded tab receives no messages, but the browser restores its session storage. */
export const missedSignOut = () => (sessionStorage.getItem(SIGN_OUT_KEY) ?? "") !== lastSignOut();

/** @returns {SignedIn | null} */
function stored() {
  if (missedSignOut()) sessionStorage.removeItem(KEY);

  try {
    return parseJson(sessionStorage.getItem(KEY) ?? "null");
  } catch {
    return null;
  }
}

/** `reason` explains on the sign-in form why the last session ended. */
export const session = new Store({ credential: stored(), reason: "" });

/** @type {(name: string, password: string) => SignedIn} */
export const passwordCredential = (name, password) => ({
  header: `Basic ${toBase64(utf8(`${name}:${password}`))}`,
  name,
});

/** @type {(token: string) => SignedIn} */
export const tokenCredential = (token) => ({ header: `Bearer ${token}`, name: null });

/** @param {SignedIn} credential */
export function keep(credential) {
  sessionStorage.setItem(KEY, JSON.stringify(credential));
  sessionStorage.setItem(SIGN_OUT_KEY, lastSignOut());
  session.set({ credential, reason: "" });
}

let passwordChanges = 0;

/** Between the change of the user's own password and its response, other requests are rejected with the old one. */
export const isChangingPassword = () => passwordChanges > 0;

/**
 * Runs a change that may replace the session's password, and keeps a rejected request from ending the session.
 * @type {<T>(change: () => Promise<T>) => Promise<T>}
 */
export function whileChangingPassword(change) {
  passwordChanges++;
  return change().finally(() => passwordChanges--);
}

/** @param {string} reason */
export function signOut(reason) {
  sessionStorage.clear();
  session.set({ credential: null, reason });
}
