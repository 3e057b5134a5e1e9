// One fleet: its counts, online share over time, alerts, rules, mutes and worst devices.

import { query, request, segment } from "../../api/http.js";
import { FAST_MS, useQuery } from "../../api/polling.js";
import { href, navigate } from "../../router.js";
import { Chart, rangeSeconds, TimeRange } from "../../ui/chart.js";
import { showForm } from "../../ui/dialog.js";
import { DeletionFindings } from "../../ui/findings.js";
import { number, plural } from "../../ui/format.js";
import { Button, Card, code, ErrorNotice, figures, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { warningNotices } from "../integration/warnings.js";
import { alertTable } from "./alerts.js";
import { FleetDevices } from "./devices.js";
import { editFleet, propertyLines } from "./fleet_form.js";
import { onlineShare } from "./list.js";
import { Mutes } from "./mutes.js";
import { AlertRules } from "./rules.js";

const ALERTS_SHOWN = 5;
/** The history grows at this pace, and checking the patterns may scan the whole fleet. */
const SLOW_MS = 15_000;

/** @param {string} name */
function remove(name) {
  const submit = async () => {
    await request(`fleets/${segment(name)}`, { method: "DELETE" });
    navigate(href("fleets"));
    return `Deleted fleet ${name}.`;
  };
  const intro =
    "Its devices stay connected. Those that have been offline for a long time are forgotten, unless another fleet has them.";
  const footer = () => html`<${DeletionFindings} path="fleets/${segment(name)}" />`;
  showForm({ title: `Delete fleet ${name}?`, intro, footer, label: "Delete", danger: true, submit });
}

/** @param {Api.Fleet} fleet */
function summary(fleet) {
  const parts = Object.entries({
    "Client ids": fleet.client_ids ?? [],
    Users: fleet.usernames ?? [],
    Properties: propertyLines(fleet),
  });
  return [
    parts.map(([label, values]) => values.length > 0 && [`${label}: `, code(values.join(", ")), ". "]),
    fleet.remark,
  ];
}

/** @param {Route} route */
export function Fleet({ name, params }) {
  const { data: fleet } = useQuery(`fleets/${segment(name)}`, SLOW_MS);
  const counts = useQuery(`fleets/${segment(name)}/counts`, FAST_MS);
  const actions = fleet && html`
    <${Button} needs="admin" onClick=${() => editFleet(name)}>Edit fleet<//>
    <${Button} needs="admin" kind="risky" onClick=${() => remove(name)}>Delete fleet<//>`;
  let content = html`<${Details} name=${name} params=${params} counts=${counts} />`;
  if (params.only === "devices") {
    content = html`${countFigures(name, counts)}<${FleetDevices} fleet=${name} params=${params} />`;
  }
  if (counts.error?.code === "unknown_fleet") content = html`<${ErrorNotice} error=${counts.error} />`;
  if (counts.error?.code === "fleet_not_ready") {
    content = html`<${Notice}>The devices of this fleet are being counted.<//>`;
  }
  const parent = params.only === "devices" ? [`fleets/${segment(name)}`, "Fleet overview"] : ["fleets", "Fleets"];
  return html`
    <${Page} title=${name} parent=${parent} intro=${fleet && summary(fleet)} actions=${actions}>
      ${warningNotices(fleet?.warnings?.filter((warning) => warning.code !== "not_checked"))}
      ${content}
    <//>`;
}

/** @type {(name: string, counts: Loaded<Api.FleetCounts>) => Html} */
function countFigures(name, counts) {
  const list = (/** @type {string} */ show) => href("fleets", name, { only: "devices", show });
  return whenLoaded(counts, (now) => figures([
    { label: "Online share", value: onlineShare(now) },
    { label: "Devices", value: number(now.devices), link: list("all") },
    { label: "Online", value: number(now.online), link: list("online") },
    { label: "Offline", value: number(now.offline), link: list("") },
    { label: "Never connected", value: number(now.never_connected), link: list("never_connected") },
    {
      label: "Unmuted alerts",
      value: number(now.alerts - now.muted_alerts),
      link: href("alerts", "", { fleet: name, muted: "false" }),
      tone: now.alerts > now.muted_alerts && "warn",
    },
  ]));
}

/** @param {{ name: string, params: Route["params"], counts: Loaded<Api.FleetCounts> }} props */
function Details({ name, params, counts }) {
  const history = useQuery(`fleets/${segment(name)}/history${query({ range_s: rangeSeconds(params) })}`, SLOW_MS);
  const alerts = useQuery(`alerts${query({ fleet: name, limit: ALERTS_SHOWN })}`);
  const allAlerts = href("alerts", "", { fleet: name });
  const total = alerts.data?.total ?? 0;
  return html`
    ${countFigures(name, counts)}
    <div class="row"><${TimeRange} params=${params} /></div>
    ${
      whenLoaded(history, ({ history: points, interval_ms }) => {
        const axis = { points, intervalMs: interval_ms, spanMs: rangeSeconds(params) * 1000 };
        return html`
        <div class="columns">
          <${Chart} title="Online share" series=${[["online_percent", "Online"]]} max=${100} unit="%" ...${axis} />
          <${Chart} title="Offline devices" series=${[["offline", "Offline"]]} ...${axis} />
        </div>`;
      })
    }
    <${Card} title="Open alerts" id="alerts" actions=${
      total > ALERTS_SHOWN && html`<a class="button" href=${allAlerts}>Show all ${plural(total, "alert")}</a>`
    }>
      ${whenLoaded(alerts, (page) => table(page.alerts, alertTable("Fleet")))}
    <//>
    <${AlertRules} fleet=${name} totals=${alerts.error ? undefined : alerts.data?.rules} />
    <${Mutes} fleet=${name} />
    <${FleetDevices} fleet=${name} params=${params} />`;
}
