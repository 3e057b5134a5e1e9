// The form that creates or edits an alert rule, together with its fleet and its webhook.

import { CREATE_ONLY, dryRun, open, query, readForUpdate, request, segment } from "../../api/http.js";
import { readJson } from "../../api/json.js";
import { showForm } from "../../ui/dialog.js";
import { splitLines } from "../../ui/fields.js";
import { forGrowingBacklog } from "../../ui/findings.js";
import { showSavedWarnings } from "../integration/warnings.js";
import { durationField, formatSeconds, parseSeconds } from "./duration_field.js";
import { chooseLabel } from "./label_counts.js";

/** Longer than the time that a node allows a test notification and a change. */
const SAVE_TIMEOUT_MS = 30_000;

/** @type {[string, string][]} */
const KINDS = [
  ["offline", "A device is offline"],
  ["silent", "A connected device publishes nothing"],
  ["flapping", "A device disconnects repeatedly"],
  ["online_share", "The fleet's online share is low"],
];

/** The form opens without suggestions rather than wait longer for a large fleet's labels. */
const LABELS_TIMEOUT_MS = 2000;

/** @type {[string, string][]} */
const FORMATS = [["json", "JSON"], ["slack", "Slack"], ["teams", "Microsoft Teams"], ["pagerduty", "PagerDuty"]];

/** @type {(kind: string) => boolean} */
const isAboutOfflineDevices = (kind) => kind === "offline" || kind === "online_share";

/** @type {(kind: string) => Field[]} */
function thresholdFields(kind) {
  if (kind === "online_share") {
    return [{ name: "below_percent", label: "Below (percent)", required: true }, durationField("period", "For")];
  }
  if (kind !== "flapping") return [durationField("period", "For")];
  return [
    { name: "disconnects", label: "Disconnects", type: "number", min: 2, max: 100, required: true },
    durationField("period", "Within"),
  ];
}

/** @type {(values: Values, labels: string[]) => Field[]} */
function groupingFields({ kind, grouping }, labels) {
  const ungrouped = kind === "online_share"
    ? [["", "For the whole fleet"]]
    : [["", "For each device"], ["fleet", "For the whole fleet"]];
  const options =
    /** @type {[string, string][]} */ ([...ungrouped, ["label", "For each site, or value of another label"]]);

  /** @type {Field[]} */
  const fields = [{ name: "grouping", label: "One alert", type: "select", options }];
  if (grouping === "label") {
    const known = labels.length ? ` The labels are ${labels.join(", ")}.` : "";
    fields.push({
      name: "group_by",
      label: "Label",
      required: true,
      hint: `An outage sends one notification.${known}`,
    });
  }
  if (isAboutOfflineDevices(kind)) {
    fields.push({
      name: "include_never_connected",
      label: "Count devices that never connected as offline",
      type: "checkbox",
    });
  }
  return fields;
}

/** @type {(values: Values) => Partial<Api.AlertRule>} */
function thresholds({ kind, period, disconnects, below_percent }) {
  const seconds = parseSeconds(period);
  if (kind === "flapping") return { disconnects: Number(disconnects), window_s: seconds };
  if (kind !== "online_share") return { for_s: seconds };
  if (!Number.isFinite(Number(below_percent))) throw new Error("Write the percentage as a number, such as 99.5.");
  return { below_percent: Number(below_percent), for_s: seconds };
}

/** @type {(values: Values) => Partial<Api.AlertRule>} */
function groupingOf({ kind, grouping, group_by, include_never_connected }) {
  return {
    group: grouping === "fleet" && kind !== "online_share",
    group_by: grouping === "label" ? group_by.trim() : undefined,
    include_never_connected: (isAboutOfflineDevices(kind) && include_never_connected) || undefined,
  };
}

/** @type {(fleet?: string) => Promise<string[]>} */
async function labelsOf(fleet) {
  if (!fleet) return [];
  const read = request(`fleets/${segment(fleet)}/labels`, { signal: AbortSignal.timeout(LABELS_TIMEOUT_MS) });
  return read.then(({ labels }) => labels, () => []);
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

/** @type {(values: Values, stored?: Api.AlertWebhook) => Field[]} */
function formatFields({ format }, stored) {
  /** @type {[string, string][]} */
  const options = stored && !stored.format ? [["", "As edited in its rule"], ...FORMATS] : FORMATS;

  /** @type {Field[]} */
  const fields = [{ name: "format", label: "Format", type: "select", options }];
  if (format === "pagerduty") {
    const isStored = stored?.format === "pagerduty";
    const hint = isStored
      ? "Leave this empty to keep the saved one."
      : "The URL is events.pagerduty.com/v2/enqueue, over HTTPS.";
    fields.push({
      name: "routing_key",
      label: "Integration key",
      type: "password",
      autocomplete: "off",
      required: !isStored,
      hint,
    });
  }
  return fields;
}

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
  const format = values.format || undefined;
  const routing_key = (format === "pagerduty" && values.routing_key?.trim()) || undefined;
  return {
    rule: { ...thresholds(values), ...groupingOf(values), fleet: values.fleet || values.new_fleet, kind: values.kind },
    fleet: values.fleet ? undefined : { client_ids: splitLines(values.client_ids) },
    webhook: url
      ? { url, headers: parseHeaders(values.headers), skip_test: values.skip_test, format, routing_key }
      : undefined,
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
  const webhook = existing
    ? (await request("alert-webhooks")).webhooks.find(({ rule }) => rule === existing)
    : undefined;
  const url = webhook?.url;
  const fleets = fleet ? [fleet] : (await request("fleets")).items.map(({ name }) => name);
  const labels = await labelsOf(fleets[0]);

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
      ...groupingFields(values, values.fleet === fleets[0] ? labels : []),
      {
        name: "url",
        label: "Webhook URL",
        hint: "Optional. A new or changed webhook receives a test notification when you save.",
      },
      ...(values.url ? [...formatFields(values, webhook), ...WEBHOOK_FIELDS] : []),
    ],
    initial: {
      disconnects: 5,
      below_percent: 90,
      fleet: fleets[0],
      url,
      format: webhook ? webhook.format ?? "" : "json",
      group_by: chooseLabel(labels) ?? "site",
      grouping: value.group_by ? "label" : value.group ? "fleet" : "",
      ...value,
      period: formatSeconds(value.for_s ?? value.window_s ?? 600),
    },
    // Only the removal of a webhook can discard something.
    plan: async (values) => {
      const body = toSetup(values, Boolean(url));
      const path = `alert-rules/${segment(values.name)}/setup`;
      return body.remove_webhook ? await dryRun(path, { method: "PUT", headers, body }) : undefined;
    },
    async submit(values, confirm) {
      const path = `alert-rules/${segment(values.name)}/setup${query({ confirm: forGrowingBacklog(confirm) })}`;
      const call = {
        method: "PUT",
        headers,
        body: toSetup(values, Boolean(url)),
        signal: AbortSignal.timeout(SAVE_TIMEOUT_MS),
      };
      /** @type {Api.AlertSetup} */
      const { tested, warnings } = await readJson(await open(path, call));
      showSavedWarnings(`alert rule ${values.name}`, warnings);
      return `Saved alert rule ${values.name}.${tested ? " Its webhook accepted a test notification." : ""}`;
    },
  });
}
