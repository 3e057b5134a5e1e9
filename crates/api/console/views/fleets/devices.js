// The devices of a fleet, worst first, and the forms that retire them.

import { similarDeviceIds } from "../../api/devices.js";
import { dryRun, open, query, segment } from "../../api/http.js";
import { readJson } from "../../api/json.js";
import { useList } from "../../api/paging.js";
import { showForm } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { ago, disconnectReason, NONE, number, plural } from "../../ui/format.js";
import { noMatch } from "../../ui/no_match.js";
import { Button, Card, clientLink, Notice } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { stateBadge } from "../clients/device_summary.js";
import { durationField, parseSeconds } from "./duration_field.js";

/** Each load scans the whole fleet. */
const LIST_INTERVAL_MS = 10_000;
/** Retiring a large part of a fleet takes many log entries. */
const RETIRE_TIMEOUT_MS = 300_000;
const RETIRE_EFFECT =
  "A retired device leaves all its fleets, and its alerts are cleared. It returns when it connects again.";

/** @type {Field[]} */
const FILTERS = [
  {
    name: "show",
    label: "Show",
    type: "select",
    options: [
      ["", "Longest offline"],
      ["flapping", "Most disconnects"],
      ["never_connected", "Never connected"],
      ["online", "Online"],
      ["all", "All"],
    ],
  },
  { name: "search", label: "Client id contains" },
];

/** @type {Field} */
const OFFLINE_FOR_FIELD = {
  name: "offline_for_s",
  label: "Offline for at least",
  type: "select",
  options: [
    ["", "Any time"],
    ["600", "10 min"],
    ["3600", "1 hour"],
    ["86400", "1 day"],
    ["604800", "7 days"],
    ["2592000", "30 days"],
  ],
};

/**
 * @param {string} fleet
 * @param {Api.GivenRetirement} body
 * @param {string} [confirm]
 */
async function retire(fleet, body, confirm) {
  const response = await open(`fleets/${segment(fleet)}/retire${query({ confirm })}`, {
    method: "POST",
    body,
    signal: AbortSignal.timeout(RETIRE_TIMEOUT_MS),
  });
  /** @type {Api.RetiredDevices} */
  const { retired } = await readJson(response);
  return `Retired ${plural(retired, "device")}.`;
}

/** @type {(fleet: string, id: string) => void} */
const retireOne = (fleet, id) =>
  showForm({
    title: `Retire ${id}?`,
    intro: RETIRE_EFFECT,
    label: "Retire",
    danger: true,
    submit: () => retire(fleet, { client_ids: [id] }),
  });

/** @param {string} fleet */
function retireOffline(fleet) {
  let confirm = "";
  showForm({
    title: "Retire offline devices",
    intro: RETIRE_EFFECT,
    label: "Retire",
    danger: true,
    fields: [durationField("period", "Offline for at least")],
    initial: { period: "30d" },
    async review({ period }) {
      const body = { offline_for_s: parseSeconds(period) };
      const plan = await dryRun(`fleets/${segment(fleet)}/retire`, { method: "POST", body });
      confirm = plan.confirm;
      return html`<${Notice} tone="warn">This currently selects ${plural(plan.findings[0].count ?? 0, "device")}.<//>`;
    },
    submit: ({ period }) => retire(fleet, { offline_for_s: parseSeconds(period) }, confirm),
  });
}

/** @param {{ fleet: string, params: Route["params"] }} props */
export function FleetDevices({ fleet, params }) {
  const { show = "offline", search } = params;
  const state = show === "flapping" || show === "all" ? undefined : show;
  const offline_for_s = show === "offline" ? params.offline_for_s : undefined;
  const pages = useList(`fleets/${segment(fleet)}/${show === "flapping" ? "flapping" : "devices"}`, {
    field: "devices",
    cursor: "cursor",
    params: { state, search, offline_for_s },
    intervalMs: LIST_INTERVAL_MS,
  });
  return html`
    <${Card} title="Devices" id="devices" actions=${html`<${Button} needs="operator" onClick=${() =>
      retireOffline(fleet)}>Retire offline devices<//>`}>
      <${Filters} fields=${show === "offline" ? [...FILTERS, OFFLINE_FOR_FIELD] : FILTERS} params=${params} />
      ${
        pagedTable(pages, {
          label: "Devices",
          noun: "device",
          empty: show === "offline" && !search && !offline_for_s
            ? "No device is offline."
            : noMatch("No device matches.", { search: similarDeviceIds }),
          key: ({ client_id }) => client_id,
          columns: [
            ["Client id", ({ client_id }) => clientLink(client_id)],
            ["Status", (device) => stateBadge(pages.data ? device.state : "unknown"), "nowrap"],
            ["Since", ({ since }) => ago(since), "nowrap"],
            ["Reason", ({ reason }) => (reason ? disconnectReason(reason) : NONE)],
            ["Disconnects, last hour", ({ disconnects }) => number(disconnects), "number"],
            ["Alerts", ({ alerts }) => number(alerts), "number"],
            ["Actions", (device) => html`
            <${Button} needs="operator" kind="risky" disabled=${
              device.state === "online"
            } aria-label="Retire ${device.client_id}"
              onClick=${() => retireOne(fleet, device.client_id)}>Retire<//>`, "actions"],
          ],
        })
      }
    <//>`;
}
