// The first page: critical alarms, totals, charts, fleets and other alarms of the whole cluster.

import { query } from "../api/http.js";
import { useQuery } from "../api/polling.js";
import { href, setParams } from "../router.js";
import { Chart, rangeSeconds, TimeRange } from "../ui/chart.js";
import { number, plural, rate } from "../ui/format.js";
import { badge, Card, figures, Notice, Page, unansweredNotice, whenLoaded } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { activeAlarmTable } from "./alarms.js";
import { WorstFleets } from "./fleets/list.js";

/** @type {[string, [keyof Api.Load, string][]][]} */
const CHARTS = [
  ["Clients", [["online", "Online"], ["sessions", "Sessions"]]],
  ["Messages per second", [["received_per_second", "Received"], ["sent_per_second", "Sent"]]],
  ["Connects per second", [["connects_per_second", "Accepted"], ["refused_per_second", "Rejected"]]],
  ["Queued messages", [["queued_messages", "Queued"]]],
  ["Drops per second", [["dropped_per_second", "Dropped"]]],
  ["Status queries per second", [["queries_per_second", "Queries"]]],
];

/** @param {Route} route */
export function Overview({ params }) {
  const stats = useQuery(`stats${query({ node: params.node, range_s: rangeSeconds(params) })}`);
  const alarms = useQuery("alarms");
  const { data: cluster } = useQuery("cluster");
  const spanMs = rangeSeconds(params) * 1000;
  const intro = cluster
    && `Cluster ${cluster.name}, ${plural(cluster.members.length, "node")}, version ${cluster.version}`;
  const active = alarms.data?.alarms ?? [];
  const critical = active.filter(({ severity }) => severity === "critical");
  const others = active.filter(({ severity }) => severity !== "critical");
  const summary = active.length > 0
    && html`<a href=${href("alarms")}>${badge(critical.length ? "bad" : "warn", plural(active.length, "alarm"))}</a>`;
  const controls = html`
    <select aria-label="Charts of" value=${params.node ?? ""} onChange=${(event) =>
      setParams({ ...params, node: event.target.value })}>
      <option value="">All nodes</option>
      ${cluster?.members.map(({ name }) => html`<option value=${name}>${name}</option>`)}
    </select>
    <${TimeRange} params=${params} />`;
  return html`
    <${Page} title="Overview" intro=${intro} badge=${summary} actions=${controls}>
      ${cluster?.missing_quorum && html`<${Notice} tone="bad">The cluster has ${cluster.missing_quorum}.<//>`}
      ${
        critical.length > 0
        && html`<${Card} title="Critical alarms" id="critical">${
          whenLoaded(alarms, () => activeAlarmTable(critical))
        }<//>`
      }
      ${
        whenLoaded(stats, ({ totals, unanswered }) => [
          unansweredNotice(unanswered),
          figures([
            { label: "Clients online", value: number(totals.online), link: href("clients", "", { online: "true" }) },
            { label: "Sessions", value: number(totals.sessions), link: href("sessions") },
            { label: "Subscriptions", value: number(totals.subscriptions), link: href("subscriptions") },
            { label: "Received / s", value: rate(totals.received_per_second) },
            { label: "Sent / s", value: rate(totals.sent_per_second) },
            {
              label: "Dropped / s",
              value: rate(totals.dropped_per_second),
              tone: totals.dropped_per_second > 0 && "warn",
            },
          ]),
        ])
      }
      <div class="charts">
        ${
          stats.data && CHARTS.map(([title, series]) => html`
          <${Chart} title=${title} series=${series} points=${stats.data?.history} intervalMs=${stats.data?.interval_ms} spanMs=${spanMs} />`)
        }
      </div>
      <${WorstFleets} />
      <${Card} title=${critical.length ? "Other alarms" : "Alarms"} id="alarms" actions=${html`<a class="button" href=${
        href("alarms")
      }>History</a>`}>
        ${
          whenLoaded(
            alarms,
            (
              { unanswered },
            ) => [unansweredNotice(unanswered), activeAlarmTable(others, critical.length ? "None." : undefined)],
          )
        }
      <//>
    <//>`;
}
