// The first page: critical alarms, devices, the worst fleets and sites, traffic and other alarms.

import { useQuery } from "../api/polling.js";
import { href } from "../router.js";
import { plural } from "../ui/format.js";
import { badge, Card, Page, unansweredNotice, whenLoaded } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { activeAlarmTable } from "./alarms.js";
import { countingNotices, WorstFleets } from "./fleets/list.js";
import { DeviceTotals, FirstSteps } from "./overview/devices.js";
import { WorstSites } from "./overview/sites.js";
import { Traffic } from "./overview/traffic.js";

/** @param {Pick<Route, "params">} props */
function Devices({ params }) {
  const counts = useQuery("fleet-counts");
  const rules = useQuery("alert-rules").data?.items;

  return whenLoaded(counts, ({ fleets, not_ready }) => {
    if (fleets.length === 0) return not_ready.length ? countingNotices(not_ready) : html`<${FirstSteps} />`;

    return html`
      <${DeviceTotals} fleets=${fleets} isCurrent=${Boolean(counts.data)} rules=${rules} />
      ${countingNotices(not_ready)}
      <div class="columns worst">
        <${WorstFleets} fleets=${fleets} rules=${rules} />
        <${WorstSites} fleets=${fleets} params=${params} />
      </div>`;
  });
}

/** @param {Route} route */
export function Overview({ params }) {
  const alarms = useQuery("alarms");
  const { data: cluster, last } = useQuery("cluster");
  const intro = cluster
    && `Cluster ${cluster.name}, ${plural(cluster.members.length, "node")}, version ${cluster.version}`;

  const active = alarms.last?.alarms ?? [];
  const critical = active.filter(({ severity }) => severity === "critical");
  const others = active.filter(({ severity }) => severity !== "critical");
  const summary = alarms.data && active.length > 0
    && html`<a href=${href("alarms")}>${badge(critical.length ? "bad" : "warn", plural(active.length, "alarm"))}</a>`;
  const history = html`<a class="button" href=${href("alarms")}>History</a>`;

  return html`
    <${Page} title="Overview" intro=${intro} badge=${summary}>
      ${
        critical.length > 0
        && html`<${Card} title="Critical alarms" id="critical">${
          whenLoaded(alarms, () => activeAlarmTable(critical))
        }<//>`
      }
      <${Devices} params=${params} />
      <${Traffic} nodes=${last?.members ?? []} params=${params} />
      <${Card} title=${critical.length ? "Other alarms" : "Alarms"} id="alarms" actions=${history}>
        ${
          whenLoaded(alarms, ({ unanswered }) => [
            unansweredNotice(unanswered),
            activeAlarmTable(others, critical.length ? "None." : undefined),
          ])
        }
      <//>
    <//>`;
}
