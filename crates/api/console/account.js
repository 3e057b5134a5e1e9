// The user's menu: who is signed in, the theme, the password, and signing out.

import { endSession } from "./api/sso.js";
import { setTheme, theme, THEMES } from "./theme.js";
import { capitalize } from "./ui/format.js";
import { icon } from "./ui/icons.js";
import { Segmented } from "./ui/parts.js";
import { html } from "./ui/preact.js";
import { useStore } from "./ui/store.js";
import { changeOwnPassword } from "./views/access/users.js";

/** @param {{ credential: SignedIn }} props */
export function Account({ credential }) {
  const { name, person, role, scopes, fleets } = credential;
  const shownName = name ?? person ?? "API token";
  const themes = THEMES.map((one) => [one, capitalize(one)]);
  const changePassword = html`
    <button class="item" popovertarget="account" popovertargetaction="hide" onClick=${() =>
      changeOwnPassword(credential)}>${icon("key")}Change password</button>`;

  return html`
    <button class="account quiet" popovertarget="account" aria-label="Account: ${shownName}">
      <span class="avatar">${icon("person")}</span><span class="who">${shownName}</span>${icon("expand")}
    </button>
    <div id="account" class="popup" popover="auto">
      <div class="popup-part">
        <b>${shownName}</b>
        ${role && html`<p class="soft">Role: ${role}</p>`}
        ${scopes && html`<p class="soft">Scopes: ${scopes.join(", ")}</p>`}
        ${fleets && html`<p class="soft">Fleets: ${fleets.join(", ")}</p>`}
      </div>
      <div class="popup-part row spread">
        Theme<${Segmented} label="Theme" options=${themes} value=${useStore(theme)} onChange=${setTheme} />
      </div>
      ${name && role && changePassword}
      <button class="item" onClick=${endSession}>${icon("sign_out")}Sign out</button>
    </div>`;
}
