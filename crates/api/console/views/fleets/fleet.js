// One fleet: its counts, also by label, its online share over time, alerts, rules, mutes and worst devices.

import { query, request, segment } from "../../api/http.js";
import { FAST_MS, isNotFound, useQuery } from "../../api/polling.js";
import { href, navigate } from "../../router.js";
import { Chart, rangeSeconds, TimeRange } from "../../ui/chart.js";
import { showForm } from "../../ui/dialog.js";
import { DeletionFindings } from "../../ui/findings.js";
import { NONE, number, plural } from "../../ui/format.js";
import { MissingResource } from "../../ui/no_match.js";
import { Button, Card, code, Empty, figures, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { percentOf, stateBar } from "../../ui/state_bar.js";
import { table } from "../../ui/table.js";
import { ClientIdRemedy } from "../access/client_id_rules.js";
import { warningNotices } from "../integration/warnings.js";
import { alertTable } from "./alerts.js";
import { FleetDevices } from "./devices.js";
import { editFleet, propertyLines } from "./fleet_form.js";
import { LabelCounts } from "./label_counts.js";
import { Mutes } from "./mutes.js";
import { RollCall } from "./roll_call.js";
import { exportCsv, ROLL_CALL_SUFFIX, rollCallHref } from "./roll_call_source.js";
import { AlertRules } from "./rules.js";
import { useSiteCounts } from "./site_counts.js";

const ALERTS_SHOWN = 5;
/** The history grows at this pace, and checking the patterns may scan the whole fleet. */
const SLOW_MS = 15_000;
const SHARE_SERIES = [["online_percent_of_all", "Of all devices"], ["online_percent", "Of those that have connected"]];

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
  // A fleet's name has no slash.
  if (name.endsWith(ROLL_CALL_SUFFIX)) {
    return html`<${RollCall} name=${name.slice(0, -ROLL_CALL_SUFFIX.length)} params=${params} />`;
  }
  return html`<${FleetPage} name=${name} params=${params} />`;
}

/** @param {Pick<Route, "name" | "params">} route */
function FleetPage({ name, params }) {
  const { data: fleet, last } = useQuery(`fleets/${segment(name)}`, SLOW_MS);
  const counts = useQuery(`fleets/${segment(name)}/counts`, FAST_MS);
  if (isNotFound(counts.error)) return html`<${MissingResource} kind="fleets" noun="fleet" name=${name} />`;

  const actions = last && html`
    <a class="button primary" href=${rollCallHref(name)}>Roll call</a>
    <${Button} onClick=${() => exportCsv({ name }, {})}>Export missing devices<//>
    <${Button} needs="admin" onClick=${() => editFleet(name)}>Edit fleet<//>
    <${Button} needs="admin" kind="risky" onClick=${() => remove(name)}>Delete fleet<//>`;
  let content = html`<${Details} name=${name} params=${params} counts=${counts} />`;
  if (params.only === "devices") {
    content = html`<${Counts} name=${name} counts=${counts} /><${FleetDevices} fleet=${name} params=${params} />`;
  }
  if (counts.error?.code === "fleet_not_ready") {
    content = html`<${Notice}>The devices of this fleet are being counted.<//>`;
  }
  const parent = params.only === "devices" ? [`fleets/${segment(name)}`, "Fleet overview"] : ["fleets", "Fleets"];
  return html`
    <${Page} title=${name} parent=${parent} intro=${last && summary(last)} actions=${actions}>
      ${warningNotices(fleet?.warnings?.filter((warning) => warning.code !== "not_checked"))}
      <${ClientIdRemedy} name=${name} fleet=${fleet} />
      ${content}
    <//>`;
}

/** @type {(counts: Api.FleetCounts) => Figure} */
function shareFigure({ devices, online, offline, never_connected }) {
  const ofConnected = `${percentOf(online, online + offline)} of those that have connected`;
  const tone = online === 0 ? "bad" : online < devices ? "warn" : "good";

  return {
    label: "Online, of all",
    value: percentOf(online, devices),
    note: never_connected > 0 && online > 0 ? ofConnected : undefined,
    tone: devices > 0 && tone,
  };
}

/** @type {(counts: Api.FleetCounts, hasRule?: boolean) => Figure} */
function alertFigure({ fleet, alerts, muted_alerts }, hasRule) {
  const label = "Open alerts";
  if (alerts === 0 && hasRule === false) return { label, value: "No rule", note: "This fleet raises no alerts" };

  return {
    label,
    value: alerts === 0 && hasRule === undefined ? NONE : number(alerts - muted_alerts),
    note: muted_alerts > 0 ? `Besides ${number(muted_alerts)} muted` : undefined,
    link: href("alerts", "", { fleet, muted: "false" }),
    tone: alerts > muted_alerts && "bad",
  };
}

/** @param {{ name: string, counts: Loaded<Api.FleetCounts> }} props */
function Counts({ name, counts }) {
  const hasRule = useQuery("alert-rules").data?.items.some((rule) => rule.fleet === name);
  // Finding the users takes a scan, so it is not part of the frequent counts.
  const users = useQuery(`fleets/${segment(name)}/counts${query({ users: true })}`, SLOW_MS).data
    ?.never_connected_users;
  const list = (/** @type {string} */ show) => href("fleets", name, { only: "devices", show });

  return whenLoaded(counts, (now) => [
    figures([
      shareFigure(now),
      { label: "Devices", value: number(now.devices), link: list("all") },
      { label: "Online", value: number(now.online), link: list("online") },
      { label: "Offline", value: number(now.offline), link: list("") },
      {
        label: "Never connected",
        value: number(now.never_connected + (users ?? 0)),
        note: users ? `Includes ${plural(users, "user")} without a device` : undefined,
        link: users ? rollCallHref(name) : list("never_connected"),
      },
      alertFigure(now, hasRule),
    ]),
    now.devices > 0 && stateBar(now),
  ]);
}

/** @param {{ name: string, params: Route["params"], counts: Loaded<Api.FleetCounts> }} props */
function Details({ name, params, counts }) {
  const history = useQuery(`fleets/${segment(name)}/history${query({ range_s: rangeSeconds(params) })}`, SLOW_MS);
  const alerts = useQuery(`alerts${query({ fleet: name, limit: ALERTS_SHOWN })}`);
  const sites = useSiteCounts(alerts.last?.alerts);
  const allAlerts = href("alerts", "", { fleet: name });
  const total = alerts.data?.total ?? 0;
  const noRule = html`<${Empty}>This fleet has no alert rule, so missing devices raise no alerts.<//>`;
  return html`
    <${Counts} name=${name} counts=${counts} />
    <${LabelCounts} fleet=${name} params=${params} />
    <div class="row"><${TimeRange} params=${params} /></div>
    ${
      whenLoaded(history, ({ history: points, interval_ms }) => {
        const axis = { points, intervalMs: interval_ms, spanMs: rangeSeconds(params) * 1000 };
        return html`
        <div class="columns">
          <${Chart} title="Online share" series=${SHARE_SERIES} max=${100} unit="%" ...${axis} />
          <${Chart} title="Offline devices" series=${[["offline", "Offline"]]} ...${axis} />
        </div>`;
      })
    }
    <${Card} title="Open alerts" id="alerts" actions=${
      total > ALERTS_SHOWN && html`<a class="button" href=${allAlerts}>Show all ${plural(total, "alert")}</a>`
    }>
      ${whenLoaded(alerts, (page) => (page.rules.length ? table(page.alerts, alertTable("Fleet", sites)) : noRule))}
    <//>
    <${AlertRules} fleet=${name} totals=${alerts.data?.rules} />
    <${Mutes} fleet=${name} />
    <${FleetDevices} fleet=${name} params=${params} />`;
}
