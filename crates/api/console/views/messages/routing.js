// The subscriptions that are sent to all nodes, and why. Shown only while the cluster uses pattern routes.

import { useQuery } from "../../api/polling.js";
import { number, words } from "../../ui/format.js";
import { Card, clientLink, code, facts, Notice, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

/** Every node searches its subscriptions for examples. */
const INTERVAL_MS = 30_000;
/** The warning needs at least this many broadcast filters, and this ratio of them to folded subscriptions. */
const WARNING_FILTERS_MIN = 1000;
const WARNING_RATIO_MIN = 0.1;

/** @type {Record<string, string>} */
const REASONS = {
  no_client_id: "No level of the filter is the client id or its end",
  below_threshold: "Among the first 16 of its pattern on a node",
  pattern_limit: "The node already has 64 other patterns",
  shared: "Shared subscription",
  system_topic: "The filter starts with $",
  condition: "Persistent subscription with a condition",
  queue_qos0: "The session queues QoS 0 messages",
  in_memory_session: "The persistent session is not replicated",
  disabled: "Pattern routes were off when the client connected",
};

/** @param {Api.Broadcast} entry */
const examples = (entry) =>
  entry.examples.map(({ client_id, filter }) =>
    html`<div>${code(filter)} <span class="soft">by</span> ${clientLink(client_id)}</div>`
  );

export function RoutingCard() {
  const loaded = useQuery("routing", INTERVAL_MS);
  if (!loaded.last?.pattern_routes) return null;

  return html`<${Card} title="Subscriptions sent to all nodes" id="routing">${whenLoaded(loaded, report)}<//>`;
}

/** @param {ResponseOf<"routing">} data */
function report(data) {
  const warn = data.broadcast_filters >= Math.max(WARNING_FILTERS_MIN, data.folded * WARNING_RATIO_MIN);
  return html`
    ${unansweredNotice(data.unanswered)}
    ${
      warn && html`
      <${Notice} tone="warn">
        <div>Every node stores and acknowledges ${
          number(data.broadcast_filters)
        } filters, so subscribing costs more with each added node.</div>
        <div>Make the client id the only level that differs between devices, as in ${code("devices/CLIENT_ID/#")}.</div>
      <//>`
    }
    ${
      facts([
        ["Filters sent to all nodes", number(data.broadcast_filters)],
        ["Subscriptions folded into patterns", number(data.folded)],
        [
          "In persistent sessions",
          `${number(data.inbox_broadcast)} sent to all nodes, ${number(data.inbox_folded)} folded`,
        ],
      ])
    }
    ${
      table(data.broadcast, {
        label: "Reasons",
        empty: "No connected client has such a subscription.",
        key: (entry) => entry.reason,
        columns: [
          ["Reason", (entry) => REASONS[entry.reason] ?? words(entry.reason)],
          ["Examples", examples, "wide"],
          ["Subscriptions", (entry) => number(entry.subscriptions), "number"],
        ],
      })
    }`;
}
