// Who subscribes to what, and which subscribers are slow.

import { useList } from "../../api/paging.js";
import { SEARCH_MS, sortingOf } from "../../api/search.js";
import { Filters } from "../../ui/form.js";
import { duration, number } from "../../ui/format.js";
import { noMatch } from "../../ui/no_match.js";
import { badge, Card, clientLink, code, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { topicFilters } from "./subscriptions.js";

/** Shorter delays are shown in milliseconds. */
const PRECISE_MS_MAX = 10_000;

/** @type {Field[]} */
const FILTERS = [
  { name: "text", label: "Filter or client id contains" },
  { name: "topic", label: "Receives the topic", placeholder: "plant/7/alarm" },
  { name: "filter", label: "Exact topic filter", placeholder: "plant/+/alarm" },
];

/** @param {Route} route */
export function Subscriptions({ params }) {
  const sorting = sortingOf(params, "filter", { "Topic filter": "filter", "Client id": "client_id" });
  const { text, topic, filter, sort, order } = params;
  const pages = useList("search/subscriptions", {
    field: "subscriptions",
    params: { text, topic, filter, sort, order },
    intervalMs: SEARCH_MS,
  });
  return html`
    <${Page} title="Subscriptions" intro="The subscriptions of all clients, including offline ones with a persistent session.">
      <${Card}>
        <${Filters} fields=${FILTERS} params=${params} />
        ${
          pagedTable(pages, {
            label: "Subscriptions",
            noun: "subscription",
            empty: noMatch("No subscriptions match.", { text: topicFilters, filter: topicFilters }),
            sorting,
            columns: [
              ["Topic filter", (one) => html`${code(one.filter)} ${!one.active && badge("bad", "Suspended")}`, "wide"],
              ["Client id", (one) => clientLink(one.client_id)],
              ["Node", (one) => one.node ?? badge("plain", "Offline")],
              ["QoS", (one) => one.qos],
              ["Condition", (one) => code(one.where)],
            ],
          })
        }
      <//>
    <//>`;
}

/** @param {Route} route */
export function SlowSubscribers({ params }) {
  const filter = { min_delay_ms: params.min_delay_ms };
  const pages = useList("slow-subscribers", { field: "subscribers", cursor: "cursor", params: filter });
  return html`
    <${Page} title="Slow subscribers" intro="The delay is the longest time that a connected client has needed to consume its backlog, now or in the last minute.">
      <${Card}>
        <${Filters} fields=${[{
          name: "min_delay_ms",
          label: "Minimum delay (ms)",
          type: "number",
          min: 1,
          placeholder: "500",
        }]} params=${params} />
        ${
          pagedTable(pages, {
            noun: "slow subscriber",
            label: "Slow subscribers",
            empty: "No slow subscribers.",
            key: (one) => `${one.node}/${one.client_id}`,
            columns: [
              ["Client id", (one) => clientLink(one.client_id)],
              ["Node", (one) => one.node],
              [
                "Delay",
                ({ delay_ms }) => (delay_ms < PRECISE_MS_MAX ? `${number(delay_ms)} ms` : duration(delay_ms)),
                "number",
              ],
              ["Queued", (one) => number(one.queued_messages), "number"],
              ["In flight", (one) => number(one.in_flight), "number"],
              ["Dropped", (one) => number(one.dropped_messages), "number"],
            ],
          })
        }
      <//>
    <//>`;
}
