// One sink: its counters, its lag since the page opened, its blocking records and its dead letters.

import { segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { FAST_MS, isNotFound, useQuery } from "../../api/polling.js";
import { Chart } from "../../ui/chart.js";
import { bytes, number } from "../../ui/format.js";
import { MissingResource } from "../../ui/no_match.js";
import { clientLink, figures, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html, useEffect, useState } from "../../ui/preact.js";
import { BlockingRecords } from "./blocking_records.js";
import { connectorActions, lag, stateBadge } from "./connectors.js";
import { DeadLetters } from "./dead_letters.js";
import { warningNotices } from "./warnings.js";

const CHART_SPAN_MS = 5 * 60_000;

/** @param {Route} route */
export function Sink({ name }) {
  const path = /** @type {const} */ (`sinks/${segment(name)}`);
  const loaded = useQuery(`${path}/status`, FAST_MS);
  const status = loaded.data;
  const settings = useQuery(path).data;
  const [points, setPoints] = useState(/** @type {Record<string, number>[]} */ ([]));
  useEffect(() => {
    // An unknown lag leaves a gap.
    if (!status || (status.pending > 0 && status.oldest_pending_age_ms === null)) return;
    const point = { at: Date.now(), pending: status.pending, lag: (status.oldest_pending_age_ms ?? 0) / 1000 };
    setPoints((last) => [...last.filter(({ at }) => at > point.at - CHART_SPAN_MS), point]);
  }, [status]);
  if (isNotFound(loaded.error)) return html`<${MissingResource} kind="sinks" noun="sink" name=${name} />`;

  const chart = (/** @type {string} */ title, /** @type {string[]} */ series) => html`
    <${Chart} title=${title} series=${[series]} points=${points} intervalMs=${FAST_MS * 2} spanMs=${CHART_SPAN_MS} />`;
  return html`
    <${Page} title=${name} parent=${["sinks", "Sinks"]} intro=${loaded.last?.endpoint} actions=${
      connectorActions("sink", name)
    }
      badge=${loaded.last && html`<span id="status">${stateBadge(status?.state)}</span>`}>
      ${
        whenLoaded(loaded, (status) => html`
        ${status.error && html`<${Notice} tone="bad">${status.error}<//>`}
        ${
          status.spool_full
          && html`<${Notice} tone="bad">The spool is full (limit: ${bytes(status.spool_bytes_max)}).<//>`
        }
        ${status.problems?.map((problem) => html`<${Notice} tone="warn">${problem}<//>`)}
        ${status.loading && html`<${Notice}>Client statuses or open alerts are being loaded into this sink.<//>`}
        ${warningNotices(settings?.warnings)}
        ${
          figures([
            { label: "Pending", value: number(status.pending) },
            { label: "Lag", value: lag(status) },
            { label: "Delivered", value: number(status.delivered) },
            { label: "Dead letters", value: number(status.dead), tone: status.dead > 0 && "warn" },
            {
              label: "Dropped",
              value: number(status.dropped.spool_full + status.dropped.deleted + status.dropped.expired),
            },
            { label: "Spool", value: bytes(status.spool_bytes) },
          ])
        }
        <div class="columns">${chart("Pending records", ["pending", "Pending"])}${
          chart("Lag in seconds", ["lag", "Lag"])
        }</div>`)
      }
      ${can("viewer") && html`<${BlockingRecords} sink=${name} />`}
      <${DeadLetters} path=${path} count=${status?.dead} retryEffect="They are queued again as new records."
        column=${["Publisher", (/** @type {Api.DeadLetter} */ { record }) => clientLink(record?.client_id)]} />
    <//>`;
}
