// The counters and rates of the topic metrics.

import { request, segment } from "../../api/http.js";
import { FAST_MS, useLoad } from "../../api/polling.js";
import { DeleteButton } from "../../ui/dialog.js";
import { bytes, number, rate } from "../../ui/format.js";
import { Button, Card, code, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html, useRef } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { editResource } from "../integration/resource_form.js";

/** @typedef {Api.TopicCounterList & { atMs: number }} Reading */

/**
 * Returns nothing if the two readings are not comparable, because a node is missing from one or has restarted.
 * @type {(row: Api.TopicCounters, field: "received" | "sent", now: Reading, before?: Reading) => number | undefined}
 */
function perSecond(row, field, now, before) {
  const earlier = before?.topics.find(({ name, filter }) => name === row.name && filter === row.filter);
  if (!before || !earlier || earlier[field] > row[field] || before.unanswered.join() !== now.unanswered.join()) {
    return undefined;
  }
  return ((row[field] - earlier[field]) * 1000) / (now.atMs - before.atMs);
}

export function TopicMetrics() {
  const last = useRef(/** @type {Reading | undefined} */ (undefined));
  const loaded = useLoad("topic-counters", async (signal) => {
    const now = { ...(await request("topic-counters", { signal })), atMs: performance.now() };
    const before = last.current;
    last.current = now;
    return { now, before };
  }, FAST_MS);
  const create = html`<${Button} needs="admin" kind="primary" onClick=${() =>
    editResource("topic-metrics")}>Create topic metric<//>`;
  return html`
    <${Page} title="Topic metrics" intro="Undelivered messages were rejected or had no subscriber. Each node counts from its last start." actions=${create}>
      <${Card}>
        ${
          whenLoaded(loaded, ({ now, before }) => [
            unansweredNotice(now.unanswered),
            table(now.topics, {
              label: "Topic metrics",
              empty: "No topic metrics. Create one to count the messages that match a topic filter.",
              key: ({ name }) => name,
              columns: [
                ["Name", ({ name }) => name],
                ["Filter", ({ filter }) => code(filter)],
                [
                  "Received",
                  (row) => html`${number(row.received)}<div class="soft">${bytes(row.received_bytes)}</div>`,
                  "number",
                ],
                ["Received/s", (row) => rate(perSecond(row, "received", now, before)), "number"],
                ["Sent", (row) => html`${number(row.sent)}<div class="soft">${bytes(row.sent_bytes)}</div>`, "number"],
                ["Sent/s", (row) => rate(perSecond(row, "sent", now, before)), "number"],
                ["Undelivered", (row) => number(row.undelivered), "number"],
                ["Actions", ({ name }) => html`
              <${Button} needs="admin" aria-label="Edit topic metric ${name}" onClick=${() =>
                editResource("topic-metrics", name)}>Edit<//>
              <${DeleteButton} path="topic-metrics/${
                segment(name)
              }" what="topic metric ${name}" effect="Its counters are lost." />`, "actions"],
              ],
            }),
          ])
        }
      <//>
    <//>`;
}
