// The OpenID providers with which staff sign in, and the roles that their rules give.

import { request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { redirectUri } from "../../api/sso.js";
import { DeleteButton, showDetails } from "../../ui/dialog.js";
import { badge, Button, Card, code, facts, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { editResource } from "../integration/resource_form.js";
import { warningNotices } from "../integration/warnings.js";

/** @param {Api.IdentityProvider["rules"][number]} rule */
function ruleLine({ claims, role, fleets, scopes }) {
  const condition = Object.entries(claims).map(([name, value]) => `${name}=${value}`).join(", ");
  const limits = [fleets && `, fleets ${fleets.join(", ")}`, scopes && `, scopes ${scopes.join(", ")}`];
  return html`<div>${condition ? code(condition) : "Anyone"}: ${role}${limits}</div>`;
}

/** @param {string} name */
async function test(name) {
  const body = { redirect_uri: redirectUri() };
  const { checks } = await request(`sso-providers/${segment(name)}/test`, { method: "POST", body });
  showDetails(
    `Test of ${name}`,
    table(checks, {
      label: "Checks",
      empty: "There was nothing to check.",
      columns: [
        ["Check", (check) => check.name],
        ["Result", ({ passed }) => (passed ? badge("good", "Passed") : badge("bad", "Failed"))],
        ["Detail", ({ detail }) => detail, "wide"],
      ],
    }),
  );
}

export function SingleSignOn() {
  const loaded = useQuery("sso-providers");
  const create = html`<${Button} needs="admin" kind="primary" onClick=${() =>
    editResource("sso-providers")}>Create identity provider<//>`;

  return html`
    <${Page} title="Single sign-on" intro="Staff and CI jobs sign in with OpenID Connect. The first rule that matches their claims gives the role." actions=${create}>
      <${Card} id="sso-providers">
        ${
          whenLoaded(loaded, ({ items }) => table(items, {
            label: "Identity providers",
            empty: "No identity provider is set up.",
            key: ({ name }) => name,
            columns: [
              ["Name", ({ name }) => name],
              ["Issuer", ({ issuer, warnings }) => [code(issuer), warningNotices(warnings)]],
              ["Client id", ({ client_id }) => code(client_id)],
              ["Rules", ({ rules }) => rules.map(ruleLine), "wide"],
              ["Actions", ({ name }) => html`
              <${Button} needs="admin" aria-label="Test identity provider ${name}" onClick=${() => test(name)}>Test<//>
              <${Button} needs="admin" aria-label="Edit identity provider ${name}" onClick=${() =>
                editResource("sso-providers", name)}>Edit<//>
              <${DeleteButton} path="sso-providers/${segment(name)}" what="identity provider ${name}"
                effect="Everyone who signed in through it is signed out." />`, "actions"],
            ],
          }))
        }
      <//>
      <${Card} title="Register the console with your provider">
        ${facts([["Redirect URI", code(redirectUri())]])}
      <//>
    <//>`;
}
