// One sink: its counters, its lag since the page opened, its blocking records and its dead letters.

import { request, segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { FAST_MS, ONCE, useQuery } from "../../api/polling.js";
import { Chart } from "../../ui/chart.js";
import { showForm } from "../../ui/dialog.js";
import { bytes, number, plural, time } from "../../ui/format.js";
import { ViewMessageButton } from "../../ui/message.js";
import { Button, Card, Notice, Page, clientLink, code, figures, whenLoaded } from "../../ui/parts.js";
import { html, useEffect, useState } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { BlockingRecords } from "./blocking_records.js";
import { connectorActions, lag, stateBadge } from "./connectors.js";
import { warningNotices } from "./warnings.js";

const CHART_SPAN_MS = 5 * 60_000;

/** @param {Route} route */
export function Sink({ name }) {
  const path = `sinks/${segment(name)}`;
  const loaded = useQuery(`${path}/status`, FAST_MS);
  const status = loaded.data;
  const settings = useQuery(path, ONCE).data;
  const [points, setPoints] = useState(/** @type {Record<string, number>[]} */ ([]));
  useEffect(() => {
    // An unknown lag leaves a gap.
    if (!status || (status.pending > 0 && status.oldest_pending_age_ms === null)) return;
    const point = { at: Date.now(), pending: status.pending, lag: (status.oldest_pending_age_ms ?? 0) / 1000 };
    setPoints((last) => [...last.filter(({ at }) => at > point.at - CHART_SPAN_MS), point]);
  }, [status]);
  const deadLetters = useList(`${path}/dead-letters`, { field: "dead_letters", cursor: "cursor" });

  /** @type {(label: string, intro: string, method: string, suffix: string) => Html} */
  const deadLetterAction = (label, intro, method, suffix) => {
    const submit = async () => {
      const { count, remaining } = await request(`${path}/dead-letters${suffix}`, { method });
      return `Processed ${plural(count, "dead letter")}.${remaining ? ` ${number(remaining)} remain; repeat the action.` : ""}`;
    };
    const confirm = () => showForm({ title: `${label} dead letters?`, intro, label, danger: method === "DELETE", submit });
    return html`<${Button} needs="operator" disabled=${!status?.dead} onClick=${confirm}>${label}<//>`;
  };
  const chart = (/** @type {string} */ title, /** @type {string[]} */ series) => html`
    <${Chart} title=${title} series=${[series]} points=${points} intervalMs=${FAST_MS * 2} spanMs=${CHART_SPAN_MS} />`;
  return html`
    <${Page} title=${name} parent=${["sinks", "Sinks"]} intro=${status?.endpoint} actions=${connectorActions("sink", name)}
      badge=${status && html`<span id="status">${stateBadge(loaded.error ? undefined : status.state)}</span>`}>
      ${whenLoaded(loaded, () => html`
        ${status.error && html`<${Notice} tone="bad">${status.error}<//>`}
        ${status.spool_full && html`<${Notice} tone="bad">The spool is full (limit: ${bytes(status.spool_bytes_max)}).<//>`}
        ${warningNotices(settings?.warnings)}
        ${figures([
          { label: "Pending", value: number(status.pending) },
          { label: "Lag", value: lag(status) },
          { label: "Delivered", value: number(status.delivered) },
          { label: "Dead letters", value: number(status.dead), tone: status.dead > 0 && "warn" },
          { label: "Dropped", value: number(status.dropped.spool_full + status.dropped.deleted + status.dropped.expired) },
          { label: "Spool", value: bytes(status.spool_bytes) },
        ])}
        <div class="columns">${chart("Pending records", ["pending", "Pending"])}${chart("Lag in seconds", ["lag", "Lag"])}</div>`)}
      <${BlockingRecords} sink=${name} />
      <${Card} title="Dead letters" id="dead-letters" actions=${[
        deadLetterAction("Retry all", "They are queued again as new records. Those that fail again return here.", "POST", "/retry"),
        deadLetterAction("Delete all", "They are deleted permanently, and never delivered.", "DELETE", ""),
      ]}>
        ${pagedTable(deadLetters, {
          label: "Dead letters",
          empty: "No dead letters.",
          columns: [
            ["Failed", ({ failed_at }) => time(failed_at), "nowrap"],
            ["Reason", ({ reason }) => reason, "wide"],
            ["Publisher", ({ record }) => clientLink(record?.client_id)],
            ["Topic", ({ record }) => code(record?.topic)],
            ["Actions", ({ record }) => record && html`<${ViewMessageButton} message=${record} />`, "actions"],
          ],
        })}
      <//>
    <//>`;
}
