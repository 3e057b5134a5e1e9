// API tokens for the management API.

import { request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { ROLES } from "../../api/session.js";
import { DeleteButton, showDetails, showForm } from "../../ui/dialog.js";
import { EXPIRY_FIELD, optionalNumber, splitLines } from "../../ui/fields.js";
import { NONE, time } from "../../ui/format.js";
import { Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

/** @type {[string, string][]} */
const SCOPES = [
  ["status", "Status"],
  ["read", "Read without payloads"],
  ["call", "Call"],
  ["publish", "Publish"],
  ["plan", "Plan"],
];

/** @type {(names: string[] | null | undefined) => string} */
const allowed = (names) => (names ? names.join(", ") || "None" : "All");

function create() {
  showForm({
    title: "Create API token",
    fields: [
      { name: "remark", label: "Remark" },
      { name: "role", label: "Role", type: "select", options: ROLES.slice(1) },
      {
        name: "scopes",
        label: "Scopes",
        type: "checks",
        options: SCOPES,
        hint:
          "Without a scope, the token can do all that its role allows. Call and Publish need role operator, and Plan needs admin.",
      },
      {
        name: "fleets",
        label: "Fleets",
        type: "textarea",
        hint: "One name per line. Leave it empty to allow all devices.",
      },
      EXPIRY_FIELD,
    ],
    initial: { role: "viewer", expires_in_s: "2592000" },
    label: "Create",
    async submit({ remark, role, scopes, fleets, expires_in_s }) {
      const names = splitLines(fleets).map((name) => name.trim());
      const limits = { scopes: scopes?.length ? scopes : undefined, fleets: names.length ? names : undefined };
      const { token } = await request("tokens", {
        method: "POST",
        body: { remark, role, ...limits, expires_in_s: optionalNumber(expires_in_s) },
      });
      showDetails(
        "Your new token",
        html`<p>Copy the token now. It is not shown again.</p><pre class="secret">${token}</pre>`,
      );
    },
  });
}

export function Tokens() {
  const loaded = useQuery("tokens");
  return html`
    <${Page} title="API tokens" intro="A token cannot be changed. Create a new one and delete the old one." actions=${html`<${Button} needs="admin" kind="primary" onClick=${create}>Create token<//>`}>
      <${Card}>
        ${
          whenLoaded(loaded, ({ tokens }) => table(tokens, {
            label: "API tokens",
            empty: "No API tokens.",
            key: ({ id }) => id,
            columns: [
              ["Id", ({ id }) => code(id)],
              ["Role", ({ role }) => role],
              ["Scopes", ({ scopes }) => allowed(scopes)],
              ["Fleets", ({ fleets }) => allowed(fleets)],
              [
                "Remark",
                ({ remark, person }) => (person ? `Session of ${person.name} (${person.provider})` : remark || NONE),
              ],
              ["Created", ({ created_at, created_by }) => `${time(created_at)} by ${created_by}`],
              ["Expires", ({ expires_at }) => (expires_at ? time(expires_at) : "Never")],
              [
                "Actions",
                ({ id }) =>
                  html`<${DeleteButton} path="tokens/${
                    segment(id)
                  }" what="token ${id}" effect="Calls with this token, and with the tokens that were created with it, fail from now on." />`,
                "actions",
              ],
            ],
          }))
        }
      <//>
    <//>`;
}
