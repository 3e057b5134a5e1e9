// Single sign-on. This tab keeps the state of a sign-in, so the callback is bound to it and may reach any node.

import { describe, request } from "./http.js";
import { parseJson } from "./json.js";
import { session, signOut } from "./session.js";
import { signIn } from "./sign_in.js";
import { signOutOtherTabs } from "./tabs.js";

const KEY = "rollcall.sign-in";

export const redirectUri = () => location.origin + location.pathname;

/** @param {string} provider */
export async function goToProvider(provider) {
  const { url, state, verifier } = await request("sign-in/code-flow", {
    method: "POST",
    body: { provider, redirect_uri: redirectUri() },
  });
  sessionStorage.setItem(KEY, JSON.stringify({ provider, state, verifier, view: location.hash }));
  location.assign(url);
}

/** Completes the sign-in if this page is the provider's callback. */
export async function handleCallback() {
  const params = new URLSearchParams(location.search);
  if (!params.has("state")) return;
  const started = parseJson(sessionStorage.getItem(KEY) ?? "{}");
  sessionStorage.removeItem(KEY);
  // The code must not stay in the browser's history.
  history.replaceState(null, "", redirectUri() + (started.view ?? ""));
  dispatchEvent(new Event("hashchange"));
  if (session.value.credential) return;
  try {
    if (started.state !== params.get("state")) {
      throw new Error("This sign-in was not started in this tab. Sign in again.");
    }
    const code = params.get("code");
    if (!code) {
      throw new Error(`The provider denied the sign-in: ${params.get("error_description") ?? params.get("error")}`);
    }
    const body = {
      provider: started.provider,
      verifier: started.verifier,
      code,
      issuer: params.get("iss"),
      redirect_uri: redirectUri(),
    };
    const { token, user } = await request("sign-in/code", { method: "POST", body });
    await signIn({ header: `Bearer ${token}`, name: null, person: user.name });
  } catch (error) {
    signOut(describe(error));
  }
}

/** Signs out in all tabs, and revokes the token of a single sign-on. */
export async function endSession() {
  signOutOtherTabs();
  try {
    if (session.value.credential?.person) await request("sign-in", { method: "DELETE" });
    signOut("");
  } catch (error) {
    // After a 401, the session has ended already.
    signOut(
      session.value.credential
        ? `You are signed out, but the session is valid until it expires. ${describe(error)}`
        : "",
    );
  }
}
