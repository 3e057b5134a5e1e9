// The form that creates or edits an alert rule, together with its fleet and its webhook.

import { CREATE_ONLY, open, readForUpdate, request, segment } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { splitLines } from "../../ui/fields.js";
import { showSavedWarnings } from "../integration/warnings.js";
import { durationField, formatSeconds, parseSeconds } from "./duration_field.js";

/** Longer than the time that a node allows a test notification and a change. */
const SAVE_TIMEOUT_MS = 30_000;

/** @type {[string, string][]} */
const KINDS = [
  ["offline", "A device is offline"],
  ["silent", "A connected device publishes nothing"],
  ["flapping", "A device disconnects repeatedly"],
  ["online_share", "The fleet's online share is low"],
];

/** @type {Field} */
const GROUP_FIELD = {
  name: "group",
  label: "Group the events",
  type: "checkbox",
  hint: "One event when the first device alerts, and one when the last recovers.",
};

/** @type {(kind: string) => Field[]} */
function thresholdFields(kind) {
  if (kind === "online_share") {
    return [{ name: "below_percent", label: "Below (percent)", required: true }, durationField("period", "For")];
  }
  if (kind !== "flapping") return [durationField("period", "For"), GROUP_FIELD];
  return [
    { name: "disconnects", label: "Disconnects", type: "number", min: 2, max: 100, required: true },
    durationField("period", "Within"),
    GROUP_FIELD,
  ];
}

/** @type {(values: Values) => Partial<Api.AlertRule>} */
function thresholds({ kind, period, disconnects, below_percent, group }) {
  const seconds = parseSeconds(period);
  if (kind === "flapping") return { disconnects: Number(disconnects), window_s: seconds, group };
  if (kind !== "online_share") return { for_s: seconds, group };
  if (!Number.isFinite(Number(below_percent))) throw new Error("Write the percentage as a number, such as 99.5.");
  return { below_percent: Number(below_percent), for_s: seconds };
}

/** @type {Field[]} */
const NEW_FLEET_FIELDS = [
  { name: "new_fleet", label: "Name of the fleet", required: true },
  {
    name: "client_ids",
    label: "Client ids",
    type: "textarea",
    rows: 2,
    required: true,
    hint: "One pattern per line, such as truck-*.",
  },
];

/** @type {Field[]} */
const WEBHOOK_FIELDS = [
  {
    name: "headers",
    label: "Headers",
    type: "textarea",
    rows: 2,
    placeholder: "Authorization: Bearer …",
    hint: "One per line. They are never shown again. Leave this empty to keep the saved ones.",
  },
  { name: "skip_test", label: "Save without a test notification", type: "checkbox" },
];

/** @param {string} [text] */
function parseHeaders(text) {
  /** @type {Map<string, string>} */
  const headers = new Map();
  for (const line of splitLines(text)) {
    const match = /^([^:]+):(.+)$/.exec(line.trim());
    if (!match) throw new Error("Write each header as \"Name: value\".");
    const name = match[1].trim().toLowerCase();
    if (headers.has(name)) throw new Error("Two headers have the same name.");
    headers.set(name, match[2].trim());
  }
  return headers.size > 0 ? Object.fromEntries(headers) : undefined;
}

/** @type {(values: Values, hadWebhook: boolean) => Api.GivenAlertSetup} */
function toSetup(values, hadWebhook) {
  const url = values.url?.trim();
  return {
    rule: { ...thresholds(values), fleet: values.fleet || values.new_fleet, kind: values.kind },
    fleet: values.fleet ? undefined : { client_ids: splitLines(values.client_ids) },
    webhook: url ? { url, headers: parseHeaders(values.headers), skip_test: values.skip_test } : undefined,
    remove_webhook: hadWebhook && !url,
  };
}

/**
 * @param {string} [fleet] without it, the user chooses or creates one
 * @param {string} [existing]
 */
export async function editAlertRule(fleet, existing) {
  /** @type {{ value: Partial<Api.AlertRule>, headers: Record<string, string> }} */
  const { value, headers } = existing
    ? await readForUpdate(`alert-rules/${segment(existing)}`)
    : { value: { kind: "offline" }, headers: CREATE_ONLY };
  const url = existing && (await request("alert-webhooks")).webhooks.find(({ rule }) => rule === existing)?.url;
  const fleets = fleet ? [fleet] : (await request("fleets")).items.map(({ name }) => name);
  showForm({
    title: existing ? `Edit alert rule ${existing}` : "Create alert rule",
    intro: "The rule also applies to devices that are already offline.",
    fields: (values) => [
      {
        name: "name",
        label: "Name",
        required: true,
        disabled: Boolean(existing),
        hint: "Unique among the rules of all fleets.",
      },
      {
        name: "fleet",
        label: "Fleet",
        type: "select",
        options: [...fleets, ["", "A new fleet"]],
        disabled: Boolean(fleet),
      },
      ...(values.fleet ? [] : NEW_FLEET_FIELDS),
      { name: "kind", label: "Alert when", type: "select", options: KINDS },
      ...thresholdFields(values.kind),
      {
        name: "url",
        label: "Webhook URL",
        hint: "Optional. A new or changed webhook receives a test notification when you save.",
      },
      ...(values.url ? WEBHOOK_FIELDS : []),
    ],
    initial: {
      disconnects: 5,
      below_percent: 90,
      fleet: fleets[0],
      url,
      ...value,
      period: formatSeconds(value.for_s ?? value.window_s ?? 600),
    },
    async submit(values) {
      const call = {
        method: "PUT",
        headers,
        body: toSetup(values, Boolean(url)),
        signal: AbortSignal.timeout(SAVE_TIMEOUT_MS),
      };
      /** @type {Api.AlertSetup} */
      const { tested, warnings } = await (await open(`alert-rules/${segment(values.name)}/setup`, call)).json();
      showSavedWarnings(`alert rule ${values.name}`, warnings);
      return `Saved alert rule ${values.name}.${tested ? " Its webhook accepted a test notification." : ""}`;
    },
  });
}
