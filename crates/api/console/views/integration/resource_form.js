// The form that creates or edits a resource of any kind.

import { CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { html } from "../../ui/preact.js";
import { ConnectionTest } from "./connection_test.js";
import { activeFields, schemaFields, toResource, toValues } from "./schema_fields.js";
import { showSavedWarnings } from "./warnings.js";

/** The settings of sinks and sources that are shown first, in this order. */
const MAIN = [
  "url",
  "bootstrap_servers",
  "endpoint",
  "filters",
  "topics",
  "consumer_group",
  "topic",
  "username",
  "password",
  "access_key",
  "secret_key",
  "table",
  "columns",
  "upsert_key",
  "initial_load",
  "enabled",
];
const PROVIDER_MAIN = ["issuer", "client_id", "client_secret", "rules"];
const REPUBLISH_MAIN = ["topic", "value", "qos", "retain", "initial_load", "enabled"];
/**
 * The common setting that a type of sink rejects.
 * @type {Record<string, string>}
 */
const UNUSED = { http: "topic", postgres: "topic", republish: "key" };
/** @type {Record<string, string>} */
const TYPES = {
  kafka: "Kafka",
  rocketmq: "RocketMQ",
  http: "HTTP",
  mqtt: "MQTT",
  postgres: "PostgreSQL",
  republish: "Republish",
};

export const typeName = (/** @type {string} */ type) => TYPES[type] ?? type;

/**
 * @param {ResourcePath} kindName
 * @param {string} [existing]
 */
export async function editResource(kindName, existing) {
  const [{ kinds }, openapi] = await Promise.all([request("resource-kinds"), request("openapi.json")]);
  const kind = kinds.find((one) => one.kind === kindName);
  if (!kind) throw new Error(`This node does not support ${kindName}.`);
  const reference = openapi.paths[`/api/v1/${kindName}/{name}`].put.requestBody.content["application/json"].schema;
  const resolve = (/** @type {Values} */ one) => openapi.components.schemas[one.$ref?.split("/").pop()] ?? one;
  const schema = resolve(reference);
  /** @type {Values[]} */
  const variants = schema.oneOf?.map(resolve) ?? [];
  const types = variants.map((variant) => variant.properties.type.enum[0]);
  const fieldsOf = (/** @type {string} */ type) =>
    schemaFields(variants[types.indexOf(type)] ?? schema, kind.secret_fields).filter(({ name }) =>
      name !== UNUSED[type]
    );
  // An example shows the shape of JSON fields, but an example secret or limit must never become a real one.
  const example = types.length || kind.secret_fields.length || kindName === "limits" ? {} : kind.example;
  /** @type {{ value: Values, headers: Record<string, string> }} */
  const { value, headers } = existing
    ? await readForUpdate(`${kindName}/${segment(existing)}`)
    : { value: example, headers: CREATE_ONLY };
  const defaults = Object.assign({}, ...types.map((type) => toValues(fieldsOf(type), {})));
  const type = value.type ?? types[0];
  const isProvider = kindName === "sso-providers";
  const hasMain = isProvider || types.length > 0;

  /** @type {(values: Values) => Field[]} */
  const fields = (values) => {
    const main = isProvider ? PROVIDER_MAIN : values.type === "republish" ? REPUBLISH_MAIN : MAIN;
    const rank = (/** @type {Field} */ { name }) => (main.includes(name) ? main.indexOf(name) : main.length);
    const own = activeFields(fieldsOf(values.type), values).sort((a, b) => (hasMain ? rank(a) - rank(b) : 0));
    const secrets = existing ? own.filter(({ secret }) => secret) : [];
    /** @type {(Field | false)[]} */
    const all = [
      { name: "name", label: "Name", required: true, disabled: Boolean(existing) },
      types.length > 0
      && {
        name: "type",
        label: "Type",
        type: "select",
        options: types.map((one) => [one, typeName(one)]),
        disabled: Boolean(existing),
      },
      ...own.map((field) => ({
        ...field,
        advanced: hasMain && !main.includes(field.name),
        placeholder: secrets.includes(field) ? "Unchanged" : field.placeholder,
      })),
      secrets.length > 0
      && {
        name: "remove",
        label: "Remove stored secrets",
        hint: "After a change of the type, host or port, give each stored secret again or remove it.",
        type: "checks",
        options: secrets.map(({ name, label }) => [name, label]),
        advanced: true,
      },
    ];
    const shown = all.filter((field) => field !== false);
    if (!isProvider) return shown;

    // People arrive with the issuer's URL, and choose a name second.
    const [name, issuer, ...rest] = shown;
    return [{ ...issuer, required: true }, { ...name, hint: "The sign-in button shows it." }, ...rest];
  };
  const toBody = (/** @type {Values} */ values) => ({
    type: values.type,
    ...toResource(fieldsOf(values.type), values),
  });
  // A provider is tested as stored, on its own page.
  const canTest = !isProvider && `/api/v1/${kindName}/{name}/test` in openapi.paths;
  showForm({
    title: existing ? `Edit ${kind.singular} ${existing}` : `Create ${kind.singular}`,
    intro: kind.description,
    fields,
    initial: {
      ...defaults,
      ...toValues(fieldsOf(type), value),
      type,
      name: existing ?? (kind.count_max === 1 ? "default" : ""),
    },
    footer: (values) => canTest && html`<${ConnectionTest} kind=${kindName} values=${values} toBody=${toBody} />`,
    async submit(values) {
      const { warnings } = await request(`${kindName}/${segment(values.name)}`, {
        method: "PUT",
        headers,
        body: toBody(values),
      });
      showSavedWarnings(`${kind.singular} ${values.name}`, warnings);
      return `Saved ${kind.singular} ${values.name}.`;
    },
  });
}
