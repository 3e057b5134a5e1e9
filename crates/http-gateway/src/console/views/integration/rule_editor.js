// Edits a rule, next to a panel that runs its statement on a sample message.

import { CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { ONCE, useLoad, useQuery } from "../../api/polling.js";
import { href, navigate } from "../../router.js";
import { Fields, QOS_FIELD } from "../../ui/fields.js";
import { SubmitRow, useSubmit } from "../../ui/form.js";
import { Button, Card, Page, badge, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { toast } from "../../ui/toast.js";
import { parseProperties } from "../messages/publish_form.js";
import { editResource } from "./resource_form.js";
import { warningNotices } from "./warnings.js";

const NEW_RULE = { value: { sql: 'SELECT * FROM "sensors/#"', sinks: [], enabled: true }, headers: CREATE_ONLY };

/** @param {Route} route */
export function RuleEditor({ name }) {
  const loaded = useLoad(name, async (signal) => (name ? readForUpdate(`rules/${segment(name)}`, signal) : NEW_RULE), ONCE);
  return html`
    <${Page} title=${name || "Create rule"} parent=${["rules", "Rules"]}>${whenLoaded(loaded, (stored) => html`<${Editor} existing=${name} stored=${stored} />`)}<//>`;
}

/** @param {{ existing: string, stored: { value: Api.Rule, headers: Record<string, string> } }} props */
function Editor({ existing, stored }) {
  const [values, setValues] = useState(stored.value);
  // The ETag must stay that of the version which the form started from.
  const [headers] = useState(stored.headers);
  const { data: sinks } = useQuery("sinks");
  const form = useSubmit(async () => {
    const { warnings } = await request(`rules/${segment(values.name ?? "")}`, { method: "PUT", headers, body: values });
    // The list shows the warnings.
    toast(`Saved rule ${values.name}${warnings?.length ? " with warnings" : ""}.`);
    navigate(href("rules"));
  });
  /** @type {Field[]} */
  const fields = [
    { name: "name", label: "Name", required: true, disabled: Boolean(existing) },
    { name: "sql", label: "Statement", type: "textarea", rows: 7, required: true, hint: 'For example: SELECT payload.temp AS t, clientid FROM "sensors/#" WHERE payload.temp > 30' },
    { name: "sinks", label: "Sinks", type: "checks", options: sinks?.items.map(({ name }) => name), hint: sinks?.items.length === 0 ? "A rule needs at least one sink." : undefined },
    { name: "remark", label: "Remark" },
    { name: "enabled", label: "Enabled", type: "checkbox" },
  ];
  return html`
    <div class="columns">
      <${Card} title="Rule" id="rule" actions=${html`<${Button} needs="admin" onClick=${() => editResource("sinks")}>Create sink<//>`}>
        <form class="stack" onSubmit=${form.submit}>
          <${Fields} fields=${fields} values=${values} onChange=${setValues} />
          ${values.sql === stored.value.sql && warningNotices(stored.value.warnings)}
          <${SubmitRow} ...${form} label="Save" needs="admin" />
        </form>
      <//>
      <${TestPanel} sql=${values.sql} />
    </div>`;
}

/** @param {{ sql: string }} props */
function TestPanel({ sql }) {
  const [sample, setSample] = useState(/** @type {Values} */ ({ topic: "sensors/1", client_id: "sample", qos: "1", payload: '{"temp": 35}' }));
  const [result, setResult] = useState(/** @type {Api.RuleTestResult & { sql: string, sample: Values } | null} */ (null));
  const form = useSubmit(async () => {
    const { topic, client_id, username, qos, payload, properties } = sample;
    /** @type {Api.GivenMessage} */
    const message = { topic, payload, client_id: client_id || undefined, qos: Number(qos), properties: { user_properties: parseProperties(properties) } };
    setResult({ ...(await request("rules/test", { method: "POST", body: { sql, message, username } })), sql, sample });
  });
  const fields = (/** @type {Field[]} */ list) => html`<${Fields} fields=${list} values=${sample} onChange=${setSample} />`;
  return html`
    <${Card} title="Test" id="test">
      <form class="stack" onSubmit=${form.submit}>
        <div class="inline">${fields([{ name: "topic", label: "Topic", required: true }, QOS_FIELD])}</div>
        <div class="inline">${fields([{ name: "client_id", label: "Client id" }, { name: "username", label: "User" }])}</div>
        ${fields([{ name: "payload", label: "Payload", type: "textarea" }, { name: "properties", label: "User properties", type: "textarea", rows: 2, hint: "One name=value per line." }])}
        <${SubmitRow} ...${form} label="Run test" kind=""><span class="soft">Nothing is published.</span><//>
      </form>
      <div role="status" class="stack">
        ${result?.sql === sql && warningNotices(result.warnings)}
        ${result?.sql === sql && result.sample === sample && (result.matched
          ? html`<p>${badge("good", "Matched")} ${result.output ? "Sinks receive:" : "Sinks receive the payload unchanged."}</p>
              ${result.output && html`<pre>${JSON.stringify(result.output, null, 2)}</pre>`}`
          : html`<p>${badge("warn", "No match")} The message does not pass the ${result.rejected_by?.toUpperCase()} clause.</p>`)}
      </div>
    <//>`;
}
