// The alert rules of a fleet.

import { CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { href } from "../../router.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { NONE, duration } from "../../ui/format.js";
import { Button, Card, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { durationField, formatSeconds, parseSeconds } from "./duration_field.js";
import { alertBadges } from "./list.js";
import { mute } from "./mutes.js";

/** @type {[string, string][]} */
const KINDS = [
  ["offline", "A device is offline"],
  ["silent", "A connected device publishes nothing"],
  ["flapping", "A device disconnects repeatedly"],
  ["online_share", "The fleet's online share is low"],
];

/** @type {Field} */
const GROUP_FIELD = { name: "group", label: "Group the events", type: "checkbox", hint: "One event when the first device alerts, and one when the last recovers." };

/** @type {(kind: string) => Field[]} */
function thresholdFields(kind) {
  if (kind === "online_share") return [{ name: "below_percent", label: "Below (percent)", required: true }, durationField("period", "For")];
  if (kind !== "flapping") return [durationField("period", "For"), GROUP_FIELD];
  return [{ name: "disconnects", label: "Disconnects", type: "number", min: 2, max: 100, required: true }, durationField("period", "Within"), GROUP_FIELD];
}

/** @type {(values: Values) => Partial<Api.AlertRule>} */
function thresholds({ kind, period, disconnects, below_percent, group }) {
  const seconds = parseSeconds(period);
  if (kind === "flapping") return { disconnects: Number(disconnects), window_s: seconds, group };
  if (kind !== "online_share") return { for_s: seconds, group };
  if (!Number.isFinite(Number(below_percent))) throw new Error("Write the percentage as a number, such as 99.5.");
  return { below_percent: Number(below_percent), for_s: seconds };
}

/**
 * @param {string} fleet
 * @param {string} [existing]
 */
async function edit(fleet, existing) {
  /** @type {{ value: Partial<Api.AlertRule>, headers: Record<string, string> }} */
  const { value, headers } = existing ? await readForUpdate(`alert-rules/${segment(existing)}`) : { value: { kind: "offline" }, headers: CREATE_ONLY };
  showForm({
    title: existing ? `Edit alert rule ${existing}` : "Create alert rule",
    intro: "The rule also applies to devices that are already offline.",
    fields: ({ kind }) => [
      { name: "name", label: "Name", required: true, disabled: Boolean(existing), hint: "Unique among the rules of all fleets." },
      { name: "kind", label: "Alert when", type: "select", options: KINDS },
      ...thresholdFields(kind),
    ],
    initial: { disconnects: 5, below_percent: 90, ...value, period: formatSeconds(value.for_s ?? value.window_s ?? 600) },
    async submit(values) {
      await request(`alert-rules/${segment(values.name)}`, { method: "PUT", headers, body: { ...thresholds(values), fleet, kind: values.kind } });
      return `Saved alert rule ${values.name}.`;
    },
  });
}

/** @param {Api.AlertRule} rule */
function condition({ kind, for_s, window_s, disconnects, below_percent, group }) {
  const start = { offline: "Offline for", silent: "No publish for", flapping: `${disconnects} disconnects within`, online_share: `Below ${below_percent}% online for` };
  return `${start[kind]} ${duration((for_s ?? window_s ?? 0) * 1000)}${group ? ", grouped" : ""}`;
}

/** @param {{ fleet: string, totals?: Api.AlertTotals[] }} props */
export function AlertRules({ fleet, totals }) {
  const loaded = useQuery("alert-rules");
  return html`
    <${Card} title="Alert rules" id="alert-rules" actions=${html`<${Button} needs="admin" onClick=${() => edit(fleet)}>Create alert rule<//>`}>
      ${whenLoaded(loaded, ({ items }) => table(items.filter((rule) => rule.fleet === fleet), {
        label: "Alert rules",
        empty: "This fleet has no rules, so it raises no alerts.",
        key: ({ name }) => name,
        columns: [
          ["Name", ({ name }) => html`<a href=${href("alerts", "", { fleet, rule: name })}>${name}</a>`],
          ["Condition", condition],
          ["Alerts", ({ name }) => totals?.filter(({ rule }) => rule === name).map(({ open, muted }) => alertBadges(open, muted)) ?? NONE],
          ["Actions", ({ name }) => html`
            <${Button} needs="operator" aria-label="Mute alert rule ${name}" onClick=${() => mute({ fleet, rule: name })}>Mute<//>
            <${Button} needs="admin" aria-label="Edit alert rule ${name}" onClick=${() => edit(fleet, name)}>Edit<//>
            <${DeleteButton} path="alert-rules/${segment(name)}" what="alert rule ${name}" effect="Its open alerts are cleared." />`, "actions"],
        ],
      }))}
    <//>`;
}
