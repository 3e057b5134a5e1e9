// Who is signed in: the value of the Authorization header, kept for this tab alone and gone with it.

const KEY = "rollcall.credential";

/** @typedef {{ header: string, name: string | null }} Credential A token has no name. */

/** @returns {Credential | null} */
export function credential() {
  try {
    return JSON.parse(sessionStorage.getItem(KEY) ?? "null");
  } catch {
    return null;
  }
}

/**
 * @param {string} username
 * @param {string} password
 * @returns {Credential}
 */
export function ofPassword(username, password) {
  const bytes = new TextEncoder().encode(`${username}:${password}`);
  return { header: `Basic ${btoa(String.fromCharCode(...bytes))}`, name: username };
}

/**
 * @param {string} token
 * @returns {Credential}
 */
export function ofToken(token) {
  return { header: `Bearer ${token}`, name: null };
}

/** @param {Credential} given */
export function keep(given) {
  sessionStorage.setItem(KEY, JSON.stringify(given));
}

/** Forgets who was signed in, and all else that this tab kept of it. */
export function forget() {
  sessionStorage.clear();
}
