// Client id rules, which make the user name the client id.

import { CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { splitLines } from "../../ui/fields.js";
import { Button, Card, code, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

const INTRO = "The user name becomes the client id, from each device's next connection. "
  + "Each of these users can have one connection at a time.";
/** The warnings of a fleet that a rule resolves. */
const RESOLVED_WARNINGS = ["generated_client_ids", "changing_client_ids"];

/**
 * @param {string} title
 * @param {{ name?: string, usernames?: string[] }} rule
 * @param {Record<string, string>} headers
 */
function showRuleForm(title, rule, headers) {
  showForm({
    title,
    intro: INTRO,
    fields: [
      { name: "name", label: "Name", required: true, disabled: headers !== CREATE_ONLY },
      {
        name: "usernames",
        label: "Users",
        type: "textarea",
        rows: 3,
        required: true,
        hint: "One name or pattern per line, such as pump-*. Omit users that several devices share.",
      },
    ],
    initial: { name: rule.name ?? "", usernames: rule.usernames?.join("\n") ?? "" },
    async submit({ name, usernames }) {
      const body = { usernames: splitLines(usernames) };
      await request(`client-id-rules/${segment(name)}`, { method: "PUT", headers, body });
      return `Saved client id rule ${name}.`;
    },
  });
}

/** @param {{ name?: string, usernames?: string[] }} suggestion */
function create(suggestion) {
  showRuleForm("Create client id rule", suggestion, CREATE_ONLY);
}

/** @param {string} name */
async function edit(name) {
  const { value, headers } = await readForUpdate(`client-id-rules/${segment(name)}`);
  showRuleForm(`Edit client id rule ${name}`, { name, usernames: value.usernames }, headers);
}

/**
 * Offers a rule for a fleet that warns about its client ids.
 * @param {{ name: string, fleet?: Api.Fleet }} props
 */
export function ClientIdRemedy({ name, fleet }) {
  if (!can("admin") || !fleet?.warnings?.some((warning) => RESOLVED_WARNINGS.includes(warning.code))) return null;

  const usernames = fleet.usernames?.length ? fleet.usernames : fleet.client_ids;
  const suggest = () => create({ name, usernames });
  return html`<div class="row"><${Button} onClick=${suggest}>Use user names as client ids<//></div>`;
}

export function ClientIdRules() {
  const loaded = useQuery("client-id-rules");
  const actions = html`<${Button} needs="admin" onClick=${() => create({})}>Create client id rule<//>`;

  /** @param {{ name: string }} rule */
  const rowActions = ({ name }) => html`
    <${Button} needs="admin" aria-label="Edit client id rule ${name}" onClick=${() => edit(name)}>Edit<//>
    <${DeleteButton} path="client-id-rules/${segment(name)}" what="client id rule ${name}"
      effect="Its devices use their own client ids from their next connection." />`;

  return html`
    <${Card} title="Client id rules" id="client-id-rules" actions=${actions}>
      ${
        whenLoaded(loaded, ({ items }) => table(items, {
          label: "Client id rules",
          empty: "No rules. A rule makes the user name the client id, for devices that send an empty or random one.",
          key: ({ name }) => name,
          columns: [
            ["Name", ({ name }) => name],
            ["Users whose name is their client id", ({ usernames }) => code(usernames.join(", ")), "wide"],
            ["Actions", rowActions, "actions"],
          ],
        }))
      }
    <//>`;
}
