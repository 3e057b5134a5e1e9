// Where the page begins: somebody signs in, then the views are shown and the figures of this node are collected.

import { show as access } from "./views/access_view.js";
import { show as clients } from "./views/clients_view.js";
import { show as cluster } from "./views/cluster_view.js";
import { credential, forget } from "./api/credential.js";
import { byId } from "./ui/element.js";
import { keys } from "./ui/keys.js";
import { show as lookUp } from "./views/look_up_view.js";
import { show as quota } from "./views/quota_view.js";
import { collect } from "./api/rates.js";
import { route } from "./router.js";
import { signIn } from "./views/sign_in.js";

const VIEWS = {
  cluster: { title: "Cluster", show: cluster },
  "look-up": { title: "Look-up", show: lookUp },
  clients: { title: "Clients", show: clients },
  access: { title: "Access", show: access },
  quota: { title: "Quota", show: quota },
};

const main = byId("main");
const signOut = byId("sign-out");
/** @type {AbortController | null} */
let signedIn = null;

function begin() {
  signedIn = new AbortController();
  main.replaceChildren();
  for (const id of ["views", "sign-out"]) byId(id).hidden = false;
  const name = credential()?.name ?? null;
  signOut.title = name === null ? "Signed in with a token" : `Signed in as ${name}`;
  keys(signedIn.signal);
  collect(signedIn.signal);
  route(VIEWS, signedIn.signal);
}

/** @param {string} reason */
function end(reason) {
  signedIn?.abort();
  signedIn = null;
  forget();
  for (const id of ["views", "sign-out"]) byId(id).hidden = true;
  signIn(main, reason, begin);
}

signOut.addEventListener("click", () => end(""));
document.addEventListener("rollcall:unauthorized", () => {
  if (signedIn) end("The credentials are not taken any more. Sign in again.");
});
if (credential()) begin();
else end("");
