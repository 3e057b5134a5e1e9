// The ordered list of access policies.

import { CREATE_ONLY, readForUpdate, reload, request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { showForm } from "../../ui/dialog.js";
import { splitLines } from "../../ui/fields.js";
import { words } from "../../ui/format.js";
import { badge, Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { ACTIONS, Explain } from "./explain.js";
import { confirmation, dryRun, previewSummary } from "./policy_preview.js";

/** @type {Field[]} */
const FIELDS = [
  { name: "effect", label: "Effect", type: "select", options: [["allow", "Allow"], ["deny", "Deny"]] },
  { name: "actions", label: "Actions", type: "checks", options: ACTIONS },
  {
    name: "resources",
    label: "Topics",
    type: "textarea",
    hint: "One pattern per line, such as fleet/${ClientId}/#. Empty matches all topics.",
  },
  { name: "username", label: "User", placeholder: "Any", hint: "* matches any characters." },
  { name: "client_id", label: "Client id", placeholder: "Any" },
  { name: "ip", label: "Address or CIDR block", placeholder: "Any", advanced: true },
  { name: "qos", label: "QoS", type: "checks", options: ["0", "1", "2"], advanced: true },
  {
    name: "retain",
    label: "Publishes",
    type: "select",
    options: [["3", "All"], ["1", "Only retained"], ["2", "Only not retained"]],
    advanced: true,
  },
];

/** @type {(values: Values) => Api.GivenPolicy} */
function toPolicy({ name, effect, actions, resources, username, client_id, ip, qos, retain }) {
  /** @type {Partial<Api.GivenPolicy>} */
  const clients = { username: username || null, client_id: client_id || null, ip: ip || null };
  return {
    name,
    effect,
    actions,
    resources: splitLines(resources),
    ...clients,
    qos: qos.map(Number),
    retain: Number(retain),
  };
}

/** @type {(name: string, place: number, confirmed: Query) => Promise<null>} */
const putPlace = (name, place, confirmed) =>
  request(`policies/${segment(name)}/place${confirmed}`, { method: "PUT", body: { place } });

/** @param {string} [existing] */
async function edit(existing) {
  const { value, headers } = existing
    ? await readForUpdate(`policies/${segment(existing)}`)
    : { value: { effect: "allow", actions: [], resources: [], qos: [0, 1, 2], retain: 3 }, headers: CREATE_ONLY };
  /** @type {number | undefined} */
  let place;
  let confirmed = confirmation({});
  showForm({
    title: existing ? `Edit policy ${existing}` : "Create policy",
    intro: "The change also applies to connected clients.",
    fields: [{ name: "name", label: "Name", required: true, disabled: Boolean(existing) }, ...FIELDS],
    initial: {
      ...value,
      resources: value.resources.join("\n"),
      qos: value.qos.map(String),
      retain: String(value.retain),
    },
    async review(values) {
      const set = [toPolicy(values)];
      const preview = await dryRun({ set });
      confirmed = confirmation(preview);
      const shadowing = existing
        ? undefined
        : preview.unreachable.find(({ name }) => name === values.name)?.shadowed_by[0];
      place = shadowing === undefined ? undefined : preview.order.indexOf(shadowing);
      if (place === undefined) return previewSummary(preview, values.name);

      const placed = await dryRun({ set, place });
      confirmed = confirmation({ findings: [...preview.findings ?? [], ...placed.findings ?? []] });
      const note = `It is saved before ${shadowing}, because it would be unreachable after it.`;
      return previewSummary(placed, values.name, note);
    },
    async submit(values) {
      await request(`policies/${segment(values.name)}${confirmed}`, { method: "PUT", headers, body: toPolicy(values) });
      // Until this move the policy is unreachable, so clients see only one change.
      if (place !== undefined) await putPlace(values.name, place, confirmed);
      return `Saved policy ${values.name}.`;
    },
  });
}

/**
 * A position has its intended meaning only in the order that the user saw. The node accepts any position.
 * @param {Api.Policy[]} shown
 */
async function checkOrder(shown) {
  const names = (/** @type {Api.Policy[]} */ policies) => JSON.stringify(policies.map(({ name }) => name));
  if (names((await request("policies")).policies) === names(shown)) return;

  reload();
  throw new Error("The list of policies has changed, so nothing was moved. Check the new order and try again.");
}

/** @type {(name: string, place: number, shown: Api.Policy[]) => Promise<void>} */
async function move(name, place, shown) {
  await checkOrder(shown);

  const preview = await dryRun({ move: name, place });
  showForm({
    title: `Move policy ${name}?`,
    intro: previewSummary(preview, name),
    label: "Move",
    async submit() {
      await checkOrder(shown);
      await putPlace(name, place, confirmation(preview));
      return `Moved policy ${name} to position ${place}.`;
    },
  });
}

/** @param {string} name */
async function remove(name) {
  const preview = await dryRun({ delete: name });
  const intro = previewSummary(preview, name);
  const submit = () =>
    request(`policies/${segment(name)}${confirmation(preview)}`, { method: "DELETE" }).then(() =>
      `Deleted policy ${name}.`
    );
  showForm({ title: `Delete policy ${name}?`, intro, label: "Delete", danger: true, submit });
}

/** @type {(name: string, unreachable: Api.UnreachablePolicy[]) => Html} */
function nameCell(name, unreachable) {
  const earlier = unreachable.find((one) => one.name === name)?.shadowed_by;
  return html`${name}${earlier && html`<div>${badge("warn", "Unreachable")} after ${earlier.join(", ")}</div>`}`;
}

/** @param {Api.Policy} policy */
function conditions({ username, client_id, ip, qos, retain }) {
  const all = [
    ["User", username],
    ["Client id", client_id],
    ["Address", ip],
    ["QoS", qos.length < 3 ? qos.join(", ") : null],
    ["Retain", [null, "true", "false"][retain]],
  ];
  const given = all.filter(([, value]) => value);
  return given.length ? given.map(([name, value]) => html`<div>${name} ${code(value)}</div>`) : "All clients";
}

export function Policies() {
  const loaded = useQuery("policies");
  return html`
    <${Page} title="Policies" intro="The first matching policy decides. Positions start at 0, as in the API and the commands." actions=${html`<${Button} needs="admin" kind="primary" onClick=${() =>
      edit()}>Create policy<//>`}>
      <${Card}>
        ${
          whenLoaded(loaded, ({ policies, unreachable = [] }) => table(policies, {
            label: "Policies",
            empty: "No policies. The configured default effect decides.",
            key: ({ name }) => name,
            columns: [
              ["Position", (_, index) => index],
              ["Name", ({ name }) => nameCell(name, unreachable)],
              ["Effect", ({ effect }) => badge(effect === "allow" ? "good" : "bad", words(effect))],
              [
                "Operations",
                ({ actions }) =>
                  ACTIONS.filter(([action]) => actions.includes(action)).map(([, label]) => label).join(", "),
              ],
              [
                "Topics",
                (
                  { resources },
                ) => (resources.length ? resources.map((topic) => html`<div>${code(topic)}</div>`) : "All"),
              ],
              ["Applies to", conditions],
              ["Actions", ({ name }, index) => html`
              <${Button} needs="admin" aria-label="Move ${name} up" disabled=${index === 0} onClick=${() =>
                move(name, index - 1, policies)}>↑<//>
              <${Button} needs="admin" aria-label="Move ${name} down" disabled=${
                index === policies.length - 1
              } onClick=${() => move(name, index + 1, policies)}>↓<//>
              <${Button} needs="admin" aria-label="Edit policy ${name}" onClick=${() => edit(name)}>Edit<//>
              <${Button} needs="admin" kind="risky" aria-label="Delete policy ${name}" onClick=${() =>
                remove(name)}>Delete<//>`, "actions"],
            ],
          }))
        }
      <//>
      <${Explain} />
    <//>`;
}
