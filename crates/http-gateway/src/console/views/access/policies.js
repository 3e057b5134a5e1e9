// The ordered list of access policies.

import { CREATE_ONLY, readForUpdate, reload, request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { splitLines } from "../../ui/fields.js";
import { words } from "../../ui/format.js";
import { Button, Card, Page, badge, code, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { ACTIONS, Explain } from "./explain.js";

/** @type {Field[]} */
const FIELDS = [
  { name: "effect", label: "Effect", type: "select", options: [["allow", "Allow"], ["deny", "Deny"]] },
  { name: "actions", label: "Actions", type: "checks", options: ACTIONS },
  { name: "resources", label: "Topics", type: "textarea", hint: "One pattern per line, such as fleet/${ClientId}/#. Empty matches all topics." },
  { name: "username", label: "User", placeholder: "Any", hint: "* matches any characters." },
  { name: "client_id", label: "Client id", placeholder: "Any" },
  { name: "ip", label: "Address or CIDR block", placeholder: "Any", advanced: true },
  { name: "qos", label: "QoS", type: "checks", options: ["0", "1", "2"], advanced: true },
  { name: "retain", label: "Publishes", type: "select", options: [["3", "All"], ["1", "Only retained"], ["2", "Only not retained"]], advanced: true },
];

/** @param {string} [existing] */
async function edit(existing) {
  const { value, headers } = existing
    ? await readForUpdate(`policies/${segment(existing)}`)
    : { value: { effect: "allow", actions: [], resources: [], qos: [0, 1, 2], retain: 3 }, headers: CREATE_ONLY };
  showForm({
    title: existing ? `Edit policy ${existing}` : "Create policy",
    intro: "The change also applies to connected clients.",
    fields: [{ name: "name", label: "Name", required: true, disabled: Boolean(existing) }, ...FIELDS],
    initial: { ...value, resources: value.resources.join("\n"), qos: value.qos.map(String), retain: String(value.retain) },
    async submit({ name, effect, actions, resources, username, client_id, ip, qos, retain }) {
      const conditions = { username: username || null, client_id: client_id || null, ip: ip || null, qos: qos.map(Number), retain: Number(retain) };
      await request(`policies/${segment(name)}`, { method: "PUT", headers, body: { effect, actions, resources: splitLines(resources), ...conditions } });
      return `Saved policy ${name}.`;
    },
  });
}

/** @type {(name: string, place: number) => Promise<void>} */
const move = (name, place) => request(`policies/${segment(name)}/place`, { method: "PUT", body: { place } }).then(reload);

/** @param {Api.Policy} policy */
function conditions({ username, client_id, ip, qos, retain }) {
  const all = [["User", username], ["Client id", client_id], ["Address", ip], ["QoS", qos.length < 3 ? qos.join(", ") : null], ["Retain", [null, "true", "false"][retain]]];
  const given = all.filter(([, value]) => value);
  return given.length ? given.map(([name, value]) => html`<div>${name} ${code(value)}</div>`) : "All clients";
}

export function Policies() {
  /** @type {Loaded<{ policies: Api.Policy[] }>} */
  const loaded = useQuery("policies");
  return html`
    <${Page} title="Policies" intro="The first matching policy decides." actions=${html`<${Button} needs="admin" kind="primary" onClick=${() => edit()}>Create policy<//>`}>
      <${Card}>
        ${whenLoaded(loaded, ({ policies }) => table(policies, {
          label: "Policies",
          empty: "No policies. The configured default effect decides.",
          key: ({ name }) => name,
          columns: [
            ["Order", (_, index) => index + 1],
            ["Name", ({ name }) => name],
            ["Effect", ({ effect }) => badge(effect === "allow" ? "good" : "bad", words(effect))],
            ["Operations", ({ actions }) => ACTIONS.filter(([action]) => actions.includes(action)).map(([, label]) => label).join(", ")],
            ["Topics", ({ resources }) => (resources.length ? resources.map((topic) => html`<div>${code(topic)}</div>`) : "All")],
            ["Applies to", conditions],
            ["Actions", ({ name }, index) => html`
              <${Button} needs="admin" aria-label="Move ${name} up" disabled=${index === 0} onClick=${() => move(name, index - 1)}>↑<//>
              <${Button} needs="admin" aria-label="Move ${name} down" disabled=${index === policies.length - 1} onClick=${() => move(name, index + 1)}>↓<//>
              <${Button} needs="admin" aria-label="Edit policy ${name}" onClick=${() => edit(name)}>Edit<//>
              <${DeleteButton} path="policies/${segment(name)}" what="policy ${name}" effect="Clients that only this policy allows lose their connections or subscriptions at once." />`, "actions"],
          ],
        }))}
      <//>
      <${Explain} />
    <//>`;
}
