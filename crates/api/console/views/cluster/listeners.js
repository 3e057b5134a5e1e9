// The listeners of all nodes.

import { useQuery } from "../../api/polling.js";
import { number } from "../../ui/format.js";
import { badge, Card, code, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { settingsLink } from "./settings.js";

/** @type {Record<string, string>} */
const PURPOSES = {
  mqtt: "MQTT over TCP",
  mqtts: "MQTT over TLS",
  ws: "MQTT over WebSocket",
  wss: "MQTT over secure WebSocket",
  quic: "MQTT over QUIC",
  http: "Status queries and publishing",
  https: "Status queries and publishing",
  admin: "Console, management and metrics",
  mesh: "Traffic between nodes",
};

/** @param {Api.NodeStatus[]} nodes */
function byListener(nodes) {
  const order = Object.keys(PURPOSES);
  const rows = nodes.flatMap(({ node, listeners }) => listeners.map((listener) => ({ node, ...listener })));
  return rows.sort((one, other) => order.indexOf(one.name) - order.indexOf(other.name));
}

export function Listeners() {
  return html`
    <${Page} title="Listeners" intro="The addresses on which the nodes accept connections." actions=${
      settingsLink("listeners.")
    }>
      <${Card}>
        ${
          whenLoaded(
            useQuery("node-status"),
            ({ nodes, unanswered }) => [
              unansweredNotice(unanswered),
              table(byListener(nodes), {
                label: "Listeners",
                empty: "No node responded.",
                columns: [
                  ["Listener", ({ name }) => code(name)],
                  ["Purpose", ({ name }) => PURPOSES[name]],
                  ["Node", ({ node }) => node],
                  ["Address", ({ address }) => code(address)],
                  ["TLS", ({ tls }) => (tls ? "Yes" : "No")],
                  ["State", ({ accepting }) => (accepting ? badge("good", "Accepting") : badge("warn", "Closed"))],
                  ["Connections", ({ connections }) => number(connections), "number"],
                ],
              }),
            ],
          )
        }
      <//>
    <//>`;
}
