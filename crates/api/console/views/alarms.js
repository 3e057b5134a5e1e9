// The alarms of the last 30 days.

import { useList } from "../api/paging.js";
import { Filters } from "../ui/form.js";
import { duration, time, words } from "../ui/format.js";
import { Card, Page, badge } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { pagedTable } from "../ui/table.js";

/** @type {import("../ui/table.js").Table<Api.Alarm>["columns"]} */
export const ALARM_COLUMNS = [
  ["Severity", ({ severity }) => badge(severity === "critical" ? "bad" : severity === "warning" ? "warn" : "plain", words(severity))],
  ["Alarm", ({ name }) => words(name), "nowrap"],
  ["Message", ({ message }) => message, "wide"],
  ["Node", ({ node }) => node ?? "Cluster"],
];

/** @param {Route} route */
export function AlarmHistory({ params }) {
  const pages = useList("alarms/history", { field: "alarms", params: { search: params.search } });
  return html`
    <${Page} title="Alarms" intro="The last 30 days, newest first. An alarm is interrupted if the node that reported it stopped or does not respond.">
      <${Card}>
        <${Filters} fields=${[{ name: "search", label: "Alarm, node, severity or message contains" }]} params=${params} />
        ${pagedTable(pages, {
          label: "Alarm history",
          empty: params.search ? "No alarm matches." : "No alarms in the last 30 days.",
          columns: [
            ["Started", ({ since }) => time(since), "nowrap"],
            ...ALARM_COLUMNS,
            ["Duration", ({ since, until }) => duration((until ?? Date.now()) - since), "nowrap"],
            ["State", ({ state }) => badge(state === "active" ? "bad" : state === "cleared" ? "good" : "plain", words(state))],
          ],
        })}
      <//>
    <//>`;
}
