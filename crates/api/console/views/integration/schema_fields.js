// Derives form fields from a resource's JSON Schema, so that a new kind or setting needs no change in the console.

import { parseJson, parseNumber } from "../../api/json.js";
import { splitLines } from "../../ui/fields.js";
import { capitalize } from "../../ui/format.js";

/** @typedef {Field & { json: "string" | "integer" | "boolean" | "lines" | "template" | "any" | "section", secret: boolean, fallback: unknown }} SchemaField */

/** @type {Record<string, string>} */
const LABELS = {
  age_s: "Keep for (seconds)",
  inbox_bytes: "Session storage (bytes)",
  queue_full: "When a queue is full",
  tls: "Use TLS",
  "tls.ca": "TLS CA",
  "tls.certificate": "TLS certificate",
  "tls.key": "TLS key",
  sasl_mechanism: "SASL mechanism",
  username: "User",
};
/** @type {Record<string, string>} */
const TERMS = {
  ca: "CA",
  jwks: "JWKS",
  url: "URL",
  urls: "URLs",
  qos: "QoS",
  tls: "TLS",
  mqtt: "MQTT",
  json: "JSON",
  utf8: "UTF-8",
  username: "user name",
  inflight: "in-flight messages",
};
/** @type {Record<string, string>} */
const UNITS = { s: "seconds", ms: "milliseconds", bytes: "bytes", percent: "%" };

/**
 * Turns a name such as `spool_bytes_max` into "Maximum spool size (bytes)".
 * @param {string} name
 */
function labelOf(name) {
  const parts = name.split(/[_.]/);
  if (parts.includes("max")) parts.unshift("maximum");
  const terms = parts.filter((part) => part !== "max").map((part) => TERMS[part] ?? part);
  const unit = UNITS[terms.at(-1) ?? ""];
  if (unit) terms[terms.length - 1] = unit === "bytes" ? "size (bytes)" : `(${unit})`;
  return capitalize(terms.join(" "));
}

/**
 * Nested objects become fields with dotted names. An optional object also gets a checkbox, because `{}` differs from no object.
 * @param {Values} schema
 * @param {string[]} secrets
 * @param {string} [prefix]
 * @returns {SchemaField[]}
 */
export function schemaFields(schema, secrets, prefix = "") {
  return Object.entries(/** @type {Values} */ (schema.properties ?? {})).flatMap(([key, property]) => {
    const name = prefix + key;
    if (["name", "revision", "type"].includes(name) || property.readOnly) return [];
    const types = [property.type].flat();
    const hint = (property.description ?? "").replaceAll("`", "");
    const base = {
      name,
      label: LABELS[name] ?? labelOf(name),
      hint,
      secret: secrets.includes(name),
      fallback: property.default,
    };
    /** @type {(field: Partial<Field> & Pick<SchemaField, "json">) => SchemaField[]} */
    const one = (field) => [{ ...base, ...field }];
    const placeholder = String(property.default ?? "");
    if (property.properties) {
      return [
        ...(types.includes("null") ? one({ json: "section", type: "checkbox" }) : []),
        ...schemaFields(property, secrets, `${name}.`),
      ];
    }
    if (property.enum) {
      return one({
        json: "string",
        type: "select",
        options: [["", `Default${placeholder && ` (${placeholder})`}`], ...property.enum],
      });
    }
    if (types.includes("boolean")) {
      return one(
        types.includes("null")
          ? { json: "any", type: "select", options: [["", "Default"], ["true", "Yes"], ["false", "No"]] }
          : { json: "boolean", type: "checkbox" },
      );
    }
    if (property.oneOf?.some((/** @type {Values} */ { type }) => type === "string")) {
      return one({ json: "template", type: "text" });
    }
    if (types.includes("integer")) {
      return one({ json: "integer", type: "number", min: property.minimum, max: property.maximum, placeholder });
    }
    if (types.includes("string")) {
      return one({
        json: "string",
        type: prefix === "tls." || name === "ca" ? "pem" : base.secret ? "password" : "text",
        placeholder,
      });
    }
    if (property.items?.type === "string") {
      return one({ json: "lines", type: "textarea", rows: 2, hint: `${hint} One per line.` });
    }
    return one({ json: "any", type: "textarea", rows: 5, hint: `${hint} As JSON.` });
  });
}

/**
 * @param {SchemaField[]} fields
 * @param {Values} resource
 * @returns {Values}
 */
export function toValues(fields, resource) {
  return Object.fromEntries(fields.map(({ name, json, fallback }) => {
    /** @type {any} */
    const value = name.split(".").reduce((parent, key) => parent?.[key], resource);
    if (json === "boolean" || json === "section") return [name, Boolean(value ?? fallback)];
    if (value === undefined || value === null) return [name, ""];
    return [
      name,
      json === "lines" ? value.join("\n") : json === "any" ? JSON.stringify(value, null, 2) : String(value),
    ];
  }));
}

/**
 * Leaves out the fields of an optional object that is switched off.
 * @type {(fields: SchemaField[], values: Values) => SchemaField[]}
 */
export const activeFields = (fields, values) =>
  fields.filter(({ name }) =>
    !fields.some((other) => other.json === "section" && !values[other.name] && name.startsWith(`${other.name}.`))
  );

/**
 * Empty fields are omitted, which selects the default or keeps a stored secret. `values.remove` lists the secrets to delete.
 * @param {SchemaField[]} fields
 * @param {Values} values
 */
export function toResource(fields, values) {
  /** @type {Values} */
  const resource = {};
  for (const field of activeFields(fields, values)) {
    const value = values.remove?.includes(field.name) ? null : parse(field, values[field.name]);
    if (value === undefined) continue;
    const path = field.name.split(".");
    path.slice(0, -1).reduce((parent, key) => (parent[key] ??= {}), resource)[path[path.length - 1]] = value;
  }
  return resource;
}

/** @type {(field: SchemaField, value: any) => unknown} */
function parse({ json, label }, value) {
  if (json === "section") return value ? {} : null;
  if (value === "" || value === undefined) return undefined;
  if (json === "integer") return parseNumber(value);
  if (json === "template") return /^(true|false|0|[1-9]\d*)$/.test(value) ? parseJson(value) : value;
  if (json === "lines") return splitLines(value);
  try {
    return json === "any" ? parseJson(value) : value;
  } catch {
    throw new Error(`${label} is not valid JSON.`);
  }
}
