// The open alerts of all fleets.

import { useList } from "../../api/paging.js";
import { can } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { Filters } from "../../ui/form.js";
import { ago, time, words } from "../../ui/format.js";
import { unknownParam } from "../../ui/no_match.js";
import { badge, Button, Card, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { detailsCell, subjectLink } from "./alert_cells.js";
import { fleetLink } from "./list.js";
import { mute, Mutes } from "./mutes.js";
import { PastAlerts } from "./past_alerts.js";
import { editAlertRule } from "./rule_form.js";
import { currentSiteCount, useSiteCounts } from "./site_counts.js";

/** @typedef {import("./site_counts.js").SiteCounts} SiteCounts */

/**
 * An alert's text, with its count or duration, does not change after it is raised.
 * @type {(alert: Api.Alert, sites?: SiteCounts) => Html}
 */
const openDetails = (alert, sites) => [
  currentSiteCount(alert, sites),
  "When raised: ",
  detailsCell(alert),
];

/** @type {(sites?: SiteCounts) => import("../../ui/table.js").Column<Api.Alert>[]} */
const columns = (sites) => [
  ["Alert", ({ kind, muted }) => badge(muted ? "plain" : "bad", `${words(kind)}${muted ? ", muted" : ""}`), "nowrap"],
  ["Device", (alert) => subjectLink(alert, alert.client_id)],
  ["Fleet", ({ fleet }) => fleetLink(fleet)],
  ["Rule", ({ rule }) => rule],
  ["Details", (alert) => openDetails(alert, sites), "wide"],
  ["Began", ({ since, raised_at }) => html`<span title="Raised ${time(raised_at)}">${ago(since)}</span>`, "nowrap"],
  ["Actions", (alert) => html`
    <${Button} needs="operator" disabled=${alert.muted} aria-label="Mute ${alert.rule} for ${
      alert.client_id ?? alert.fleet
    }" onClick=${() => mute(alert)}>Mute<//>`, "actions"],
];

/**
 * @param {string} [omitted] a column that the page's title makes redundant
 * @param {SiteCounts} [sites]
 * @returns {import("../../ui/table.js").Table<Api.Alert>}
 */
export function alertTable(omitted, sites) {
  return {
    label: "Open alerts",
    empty: "No open alerts.",
    key: ({ id }) => id,
    columns: columns(sites).filter(([title]) => title !== omitted),
  };
}

/** @param {Route} route */
export function Alerts({ params }) {
  const loadedRules = useQuery("alert-rules").last?.items;
  const rules = loadedRules ?? [];
  const fleetNames = useQuery("fleets").last?.items.map(({ name }) => name);
  const ofFleet = rules.filter((one) => !params.fleet || one.fleet === params.fleet).map(({ name }) => name);
  const fleets = [...new Set([params.fleet, ...rules.map((one) => one.fleet)])].filter(Boolean).sort();
  // The rule that was chosen may belong to the previously chosen fleet.
  const rule = rules.length === 0 || ofFleet.includes(params.rule) ? params.rule : undefined;
  const pages = useList("alerts", {
    field: "alerts",
    cursor: "cursor",
    params: { fleet: params.fleet, rule, muted: params.muted },
  });
  const sites = useSiteCounts(pages.last?.items);

  /** @type {Field[]} */
  const fields = [
    { name: "fleet", label: "Fleet", type: "select", options: [["", "All"], ...fleets] },
    { name: "rule", label: "Rule", type: "select", options: [["", "All"], ...ofFleet] },
    {
      name: "muted",
      label: "Muted",
      type: "select",
      options: [["", "Include"], ["false", "Hide"], ["true", "Only muted"]],
    },
  ];
  return html`
    <${Page} title="Alerts" intro="The open alerts about devices. Their rules are on each fleet's page."
      actions=${html`<${Button} needs="admin" kind="primary" onClick=${() => editAlertRule()}>Create alert rule<//>`}>
      <${Card} id="alerts">
        <${Filters} fields=${fields} params=${params} />
        ${unknownParam("fleet", "fleet", fleetNames)}
        ${unknownParam("rule", "alert rule", loadedRules?.map(({ name }) => name))}
        ${pagedTable(pages, { ...alertTable(undefined, sites), noun: "alert" })}
      <//>
      <${Mutes} fleet=${params.fleet} />
      ${can("viewer") && html`<${PastAlerts} fleet=${params.fleet} rule=${rule} />`}
    <//>`;
}
