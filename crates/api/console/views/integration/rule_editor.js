// Edits a rule, next to a panel that runs its statement on a sample message.

import { ApiError, CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { isNotFound, ONCE, useLoad, useQuery } from "../../api/polling.js";
import { href, navigate } from "../../router.js";
import { indentJson } from "../../ui/bytes.js";
import { Fields, QOS_FIELD } from "../../ui/fields.js";
import { SubmitRow, TYPING_PAUSE_MS, useSubmit } from "../../ui/form.js";
import { MissingResource } from "../../ui/no_match.js";
import { badge, Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html, useEffect, useState } from "../../ui/preact.js";
import { toast } from "../../ui/toast.js";
import { parseProperties } from "../messages/publish_form.js";
import { editResource } from "./resource_form.js";
import { RULE_TEMPLATES } from "./rule_templates.js";
import { focusStatement, StatementField } from "./statement_field.js";
import { warningNotices } from "./warnings.js";

const NEW_RULE = {
  value: { sql: RULE_TEMPLATES.messages.sql, dialect: RULE_TEMPLATES.messages.dialect, sinks: [], enabled: true },
  headers: CREATE_ONLY,
};
const SAMPLE_PAYLOAD = "{\"temp\": 35}";

/** @type {Field} */
const TEMPLATE_FIELD = {
  name: "template",
  label: "Template",
  type: "select",
  options: [
    ["", "Custom"],
    ...Object.entries(RULE_TEMPLATES).map(([name, { label }]) => /** @type {[string, string]} */ ([name, label])),
  ],
};

/** @type {Field} */
const DIALECT_FIELD = {
  name: "dialect",
  label: "Dialect",
  type: "select",
  options: [["", "Not named"], ["rollcall", "Rollcall"], ["emqx", "EMQX"], ["aws", "AWS IoT"]],
  hint: "The product for which the statement was written.",
};

/** @param {Route} route */
export function RuleEditor({ name }) {
  const loaded = useLoad(
    name,
    async (signal) => (name ? readForUpdate(`rules/${segment(name)}`, signal) : NEW_RULE),
    ONCE,
  );
  if (isNotFound(loaded.error)) return html`<${MissingResource} kind="rules" noun="rule" name=${name} />`;

  return html`
    <${Page} title=${name || "Create rule"} parent=${["rules", "Rules"]}>${
      whenLoaded(loaded, (stored) => html`<${Editor} existing=${name} stored=${stored} />`)
    }<//>`;
}

/** @typedef {Pick<Api.Rule, "sql" | "dialect" | "warnings"> & { error?: string }} Check */

/** @type {(sql: string, dialect: Api.Rule["dialect"], signal?: AbortSignal) => Promise<Check>} */
async function checkStatement(sql, dialect, signal) {
  try {
    // Warnings do not depend on the message. No wildcard selects this topic, so the statement cannot fail on it.
    const { warnings } = await request("rules/test", {
      method: "POST",
      signal,
      body: { sql, dialect, message: { topic: "$sample" } },
    });
    return { sql, dialect, warnings };
  } catch (error) {
    if (error instanceof ApiError && error.code === "invalid_statement") return { sql, dialect, error: error.message };
    throw error;
  }
}

/** @param {{ existing: string, stored: { value: Api.Rule, headers: Record<string, string> } }} props */
function Editor({ existing, stored }) {
  const [values, setValues] = useState(stored.value);
  // The ETag must stay that of the version which the form started from.
  const [headers] = useState(stored.headers);
  const sinks = useQuery("sinks").last;
  const [checked, setChecked] = useState(/** @type {Check} */ (stored.value));
  const dialect = values.dialect || undefined;
  const isChecked = checked.sql === values.sql && checked.dialect === dialect;
  const shownWarnings = isChecked ? checked.warnings : undefined;
  const template = Object.keys(RULE_TEMPLATES).find((name) => RULE_TEMPLATES[name].sql === values.sql);
  useEffect(() => {
    if (isChecked || !values.sql.trim() || !can("viewer")) return;
    const controller = new AbortController();
    // If the request fails, Save repeats it and reports the failure.
    const timer = setTimeout(
      () => checkStatement(values.sql, dialect, controller.signal).then(setChecked, () => {}),
      TYPING_PAUSE_MS,
    );
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [values.sql, dialect, isChecked]);
  const form = useSubmit(async () => {
    const check = isChecked ? checked : await checkStatement(values.sql, dialect);
    setChecked(check);
    if (check.error) {
      focusStatement();
      throw new Error("The rule was not saved, because its statement has an error.");
    }
    if (!isChecked && check.warnings?.length) {
      throw new Error("The rule is not saved yet. Read the warnings, then save again.");
    }

    const { warnings } = await request(`rules/${segment(values.name ?? "")}`, {
      method: "PUT",
      headers,
      body: { ...values, dialect },
    });
    // The list shows the warnings.
    toast(`Saved rule ${values.name}${warnings?.length ? " with warnings" : ""}.`);
    navigate(href("rules"));
  });
  /** @type {Field[]} */
  const fields = [
    DIALECT_FIELD,
    {
      name: "sinks",
      label: "Sinks",
      type: "checks",
      options: sinks?.items.map(({ name }) => name),
      hint: sinks?.items.length === 0 ? "A rule needs at least one sink." : undefined,
    },
    { name: "remark", label: "Remark" },
    { name: "enabled", label: "Enabled", type: "checkbox" },
  ];
  return html`
    <div class="columns">
      <${Card} title="Rule" id="rule" actions=${html`<${Button} needs="admin" onClick=${() =>
        editResource("sinks")}>Create sink<//>`}>
        <form class="stack" onSubmit=${form.submit}>
          ${
            !existing && html`
            <${Fields} fields=${[TEMPLATE_FIELD]} values=${{ template }} onChange=${(chosen) =>
              setValues({
                ...values,
                sql: RULE_TEMPLATES[chosen.template]?.sql ?? "",
                dialect: RULE_TEMPLATES[chosen.template]?.dialect,
              })} />`
          }
          <${Fields} fields=${[{
            name: "name",
            label: "Name",
            required: true,
            disabled: Boolean(existing),
          }]} values=${values} onChange=${setValues} />
          <${StatementField} sql=${values.sql} dialect=${dialect} error=${
            isChecked ? checked.error : undefined
          } onChange=${(sql) => setValues({ ...values, sql })} />
          <div role="status" class="stack">${warningNotices(shownWarnings)}</div>
          <${Fields} fields=${fields} values=${values} onChange=${setValues} />
          <${SubmitRow} ...${form} label=${shownWarnings?.length ? "Save with warnings" : "Save"} needs="admin" />
        </form>
      <//>
      ${can("viewer") && html`<${TestPanel} sql=${values.sql} dialect=${dialect} />`}
    </div>`;
}

/** @param {{ sql: string, dialect?: string }} props */
function TestPanel({ sql, dialect }) {
  const [sample, setSample] = useState(
    /** @type {Values} */ ({ topic: "", client_id: "sample", username: "device", qos: "1", payload: "" }),
  );
  const [result, setResult] = useState(
    /** @type {Api.RuleTestResult & { sql: string, dialect?: string, sample: Values } | null} */ (null),
  );
  const form = useSubmit(async () => {
    const { topic, client_id, username, qos, payload, properties } = sample;
    /** @type {Api.GivenMessage} */
    const message = {
      topic,
      payload,
      client_id: client_id || undefined,
      qos: Number(qos),
      properties: { user_properties: parseProperties(properties) },
    };
    const run = (/** @type {Api.GivenMessage} */ given) =>
      request("rules/test", { method: "POST", body: { sql, dialect, message: given, username } });
    // The node has samples only of events, and a statement may fail on an empty payload.
    const isBlank = !topic && !payload;
    let tested = isBlank ? await run(message).catch(() => null) : await run(message);
    if (!tested || (isBlank && !tested.sample_payload)) {
      tested = { ...(await run({ ...message, payload: SAMPLE_PAYLOAD })), sample_payload: SAMPLE_PAYLOAD };
    }
    setResult({ ...tested, sql, dialect, sample });
  });
  const current = result?.sql === sql && result.dialect === dialect ? result : null;
  const fields = (/** @type {Field[]} */ list) =>
    html`<${Fields} fields=${list} values=${sample} onChange=${setSample} />`;
  return html`
    <${Card} title="Test" id="test">
      <form class="stack" onSubmit=${form.submit}>
        <div class="inline">${
          fields([{ name: "topic", label: "Topic", placeholder: "A topic that FROM selects" }, QOS_FIELD])
        }</div>
        <div class="inline">${
          fields([{ name: "client_id", label: "Client id" }, { name: "username", label: "User" }])
        }</div>
        ${
          fields([
            {
              name: "payload",
              label: "Payload",
              type: "textarea",
              hint: "Leave the topic and the payload empty to test a sample event or message.",
            },
            {
              name: "properties",
              label: "User properties",
              type: "textarea",
              rows: 2,
              hint: "One name=value per line.",
            },
          ])
        }
        <${SubmitRow} ...${form} label="Run test" kind=""><span class="soft">Nothing is published.</span><//>
      </form>
      <div role="status" class="stack">
        ${warningNotices(current?.warnings)}
        ${current?.sample === sample && verdict(current)}
        ${current?.sample === sample && generatedSample(current, sample, setSample)}
      </div>
    <//>`;
}

/** @param {Api.RuleTestResult} result */
function verdict({ matched, rejected_by, output, outputs }) {
  if (!matched) {
    return html`<p>${
      badge("warn", "No match")
    } The message does not pass the ${rejected_by?.toUpperCase()} clause.</p>`;
  }
  const records = outputs ?? (output ? [output] : []);
  return html`
    <p>${badge("good", "Matched")} ${records.length ? "Sinks receive:" : "Sinks receive the payload unchanged."}</p>
    ${records.map((record) => html`<pre>${JSON.stringify(record, null, 2)}</pre>`)}`;
}

/** @type {(result: Api.RuleTestResult, sample: Values, setSample: (sample: Values) => void) => Html} */
function generatedSample({ sample_topic, sample_payload }, sample, setSample) {
  if (!sample_topic && !sample_payload) return null;
  const topic = sample_topic ?? sample.topic;
  const payload = sample_payload ? indentJson(sample_payload) : sample.payload;
  return html`
    <div class="row spread"><p>Tested a sample on ${code(topic)}</p><${Button} onClick=${() =>
      setSample({ ...sample, topic, payload })}>Edit the sample<//></div>
    ${sample_payload && html`<pre tabindex="0">${payload}</pre>`}`;
}
