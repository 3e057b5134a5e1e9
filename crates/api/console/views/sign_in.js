// The sign-in form, for single sign-on, a user of role viewer or above, or an API token.

import { ApiError } from "../api/http.js";
import { useQuery } from "../api/polling.js";
import { passwordCredential, tokenCredential } from "../api/session.js";
import { signIn } from "../api/sign_in.js";
import { goToProvider } from "../api/sso.js";
import { Fields } from "../ui/fields.js";
import { SubmitRow, useSubmit } from "../ui/form.js";
import { ErrorNotice, Segmented } from "../ui/parts.js";
import { html, useLayoutEffect, useState } from "../ui/preact.js";

/** @type {Record<string, Field[]>} */
const FIELDS = {
  user: [
    { name: "username", label: "User", required: true, autocomplete: "username" },
    { name: "password", label: "Password", type: "password", required: true, autocomplete: "current-password" },
  ],
  token: [{
    name: "token",
    label: "API token",
    type: "password",
    required: true,
    autocomplete: "off",
    hint: "Starts with rct_.",
  }],
};

/** @type {Record<number, string>} */
const FAILURES = {
  401: "Wrong user name, password or token.",
  403: "This user may not use the console. It needs the role viewer, operator or admin, and must not be blocked.",
  429: "Too many failed attempts from this address. Try again in a minute.",
};

/** @param {{ label: string, action: () => Promise<unknown> }} props */
function ProviderButton({ label, action }) {
  const { submit, busy, error } = useSubmit(action);
  return html`<button type="button" class="primary" aria-busy=${busy} onClick=${submit}>${label}</button><${ErrorNotice} error=${error} />`;
}

function Providers() {
  const { providers = [], caller } = useQuery("sign-in").last ?? {};
  return html`
    ${
      caller
      && html`<${ProviderButton} label="Continue as ${caller.name}" action=${() =>
        signIn({ header: "", name: null, person: caller.name })} />`
    }
    ${
      providers.map((name) =>
        html`<${ProviderButton} key=${name} label="Sign in with ${name}" action=${() => goToProvider(name)} />`
      )
    }`;
}

/** @param {{ reason: string }} props */
export function SignIn({ reason }) {
  const [method, setMethod] = useState("user");
  const [values, setValues] = useState(/** @type {Values} */ ({}));
  useLayoutEffect(() => {
    document.title = "Sign in · Rollcall";
    document.querySelector("input")?.focus();
  }, [method]);
  const form = useSubmit(async () => {
    try {
      await signIn(
        method === "user" ? passwordCredential(values.username, values.password) : tokenCredential(values.token.trim()),
      );
    } catch (error) {
      throw (error instanceof ApiError && FAILURES[error.status]) || error;
    }
  });
  return html`
    <main class="sign-in">
      <form class="card stack" onSubmit=${form.submit}>
        <h1 class="row"><img src="console/icon.svg" alt="" width="28" height="28" />Sign in to Rollcall</h1>
        <${Providers} />
        <${Segmented} label="Sign in with" options=${[
          ["user", "Password"],
          ["token", "API token"],
        ]} value=${method} onChange=${setMethod} />
        <${Fields} fields=${FIELDS[method]} values=${values} onChange=${setValues} />
        <${SubmitRow} ...${form} error=${form.error ?? reason} label="Sign in" />
      </form>
    </main>`;
}
