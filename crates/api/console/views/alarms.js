// The active alarms, and those of the last 30 days.

import { useList } from "../api/paging.js";
import { useQuery } from "../api/polling.js";
import { Filters } from "../ui/form.js";
import { ago, duration, time, words } from "../ui/format.js";
import { noMatch, valuesOf } from "../ui/no_match.js";
import { badge, Card, code, Page, unansweredNotice, whenLoaded } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { pagedTable, table } from "../ui/table.js";
import { mayOpen } from "../views.js";
import { alarmLink } from "./alarm_links.js";

const SEVERITIES = ["info", "warning", "critical"];

/** @type {import("../ui/table.js").Table<Api.Alarm>["columns"]} */
const ALARM_COLUMNS = [
  [
    "Severity",
    ({ severity }) =>
      badge(severity === "critical" ? "bad" : severity === "warning" ? "warn" : "plain", words(severity)),
  ],
  ["Alarm", ({ name }) => words(name), "nowrap"],
  [
    "Message",
    ({ message }) => message.split(/`([^`]+)`/).map((part, index) => (index % 2 ? code(part) : part)),
    "wide",
  ],
  ["Node", ({ node }) => node ?? "Cluster"],
];

/** @type {import("../ui/table.js").Column<Api.Alarm>} */
const LINK_COLUMN = ["Actions", (alarm) => {
  const [label, target] = alarmLink(alarm);
  return mayOpen(target) && html`<a class="button" href=${target}>Open ${label}</a>`;
}, "actions"];

/**
 * Lists the most severe alarms first.
 * @param {Api.Alarm[]} alarms
 */
export function activeAlarmTable(alarms, empty = "No active alarms.") {
  const sorted = [...alarms].sort((one, other) =>
    SEVERITIES.indexOf(other.severity) - SEVERITIES.indexOf(one.severity)
  );
  return table(sorted, {
    label: "Active alarms",
    empty,
    columns: [...ALARM_COLUMNS, ["Since", ({ since }) => ago(since), "nowrap"], LINK_COLUMN],
  });
}

/** @param {Route} route */
export function Alarms({ params }) {
  const active = useQuery("alarms");
  const pages = useList("alarms/history", { field: "alarms", params: { search: params.search } });
  return html`
    <${Page} title="Alarms" intro="Problems of the cluster itself. Alerts about devices are under Alerts.">
      <${Card} title="Active" id="active">${
        whenLoaded(active, ({ alarms, unanswered }) => [unansweredNotice(unanswered), activeAlarmTable(alarms)])
      }<//>
      <${Card} title="Last 30 days" id="history">
        <p class="soft">An alarm is interrupted if the node that reported it stopped or does not respond.</p>
        <${Filters} fields=${[{
          name: "search",
          label: "Alarm, node, severity or message contains",
        }]} params=${params} />
        ${
          pagedTable(pages, {
            label: "Alarm history",
            empty: params.search
              ? noMatch("No alarm matches.", { search: valuesOf("alarms/history", "alarms", "name") })
              : "No alarms in the last 30 days.",
            columns: [
              ["Started", ({ since }) => time(since), "nowrap"],
              ...ALARM_COLUMNS,
              ["Duration", ({ since, until }) => duration((until ?? Date.now()) - since), "nowrap"],
              [
                "State",
                ({ state }) => badge(state === "active" ? "bad" : state === "cleared" ? "good" : "plain", words(state)),
              ],
            ],
          })
        }
      <//>
    <//>`;
}
