// The members of the cluster, their load, and the actions that take one out of service.

import { health } from "../../api/health.js";
import { query, request, segment } from "../../api/http.js";
import { FAST_MS, useQuery } from "../../api/polling.js";
import { href } from "../../router.js";
import { showForm } from "../../ui/dialog.js";
import { number, plural, rate } from "../../ui/format.js";
import { badge, Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { FaultTolerance } from "./fault_tolerance.js";
import { NodeResources } from "./node_resources.js";
import { RebalanceButton, RebalanceProgress } from "./rebalance.js";

/** @type {(node: Api.Node, isCurrent: boolean, cluster: Api.Cluster) => Html} */
function state({ name, alive, draining, leaving }, isCurrent, { node: here }) {
  // Only a quorum can record that a member is down, so without one all members appear alive.
  if (name === here && health.value.outage?.kind === "no_quorum") return badge("bad", "No quorum");
  if (!isCurrent) return badge("warn", "Unknown");

  if (leaving) return badge("warn", "Leaving");
  if (draining) return badge("warn", "Drained");
  return alive ? badge("good", "Serving") : badge("bad", "Down");
}

/** @type {(node: Api.Node, online: number | undefined) => void} */
function drain({ name, draining }, online) {
  const clients = online === undefined ? "clients" : plural(online, "client");
  showForm({
    title: draining ? `Resume ${name}?` : `Drain ${name}?`,
    intro: draining ? "The node accepts clients again. Clients that moved stay where they are." : html`
      <ul>
        <li>Its ${clients} will be disconnected as fast as the other nodes accept them. MQTT 5 clients are referred to another node.</li>
        <li>It gives up its Raft leaderships and reports that it is not ready.</li>
        <li>It remains a member with its replicas, and stays drained until you resume it, even after a restart.</li>
      </ul>`,
    label: draining ? "Resume" : "Drain",
    danger: !draining,
    submit: () =>
      request(`nodes/${segment(name)}/drain`, { method: draining ? "DELETE" : "POST" }).then(() =>
        `${draining ? "Resumed" : "Draining"} ${name}.`
      ),
  });
}

/** @type {(node: Api.Node, cluster: Api.Cluster) => void} */
function remove({ name }, { members, replicas }) {
  const others = members.filter((other) => other.name !== name && !other.leaving);
  const down = others.filter((other) => !other.alive).map((other) => other.name);
  showForm({
    title: `Remove ${name} from the cluster?`,
    intro: html`
      <ul>
        <li>Its clients are disconnected, its replicas move to the other nodes, and its process exits.</li>
        <li>This is permanent. The node can rejoin only with an empty data directory.</li>
        ${
          others.length < replicas
          && html`<li><b>The cluster will have ${
            plural(others.length, "node")
          }, too few for ${replicas} replicas.</b></li>`
        }
        ${down.length > 0 && html`<li><b>Down or drained: ${down.join(", ")}. Replica moves may have to wait.</b></li>`}
      </ul>`,
    fields: [{ name: "confirmation", label: `Type ${name} to confirm`, required: true }],
    label: "Remove",
    danger: true,
    async submit({ confirmation }) {
      if (confirmation !== name) throw new Error(`Type ${name} to confirm.`);
      await request(`nodes/${segment(name)}`, { method: "DELETE" });
      return `${name} is leaving the cluster.`;
    },
  });
}

/** @param {string} node */
async function editLogLevel(node) {
  showForm({
    title: `Log level of ${node}`,
    intro: "Applies only to the node that serves this console, until it restarts.",
    fields: [{
      name: "directives",
      label: "Level or directives",
      required: true,
      hint: "For example: info,rollcall_raft=debug",
    }],
    initial: await request("log-level"),
    submit: ({ directives }) =>
      request("log-level", { method: "PUT", body: { directives } }).then(() => "Changed the log level."),
  });
}

export function Nodes() {
  const loaded = useQuery("cluster", FAST_MS);
  const stats = useQuery(`stats${query({ since: Number.MAX_SAFE_INTEGER })}`, FAST_MS);
  const load = (
    /** @type {Api.Node} */ { name },
  ) => stats.data?.nodes.find(({ node }) => node === name);
  const here = loaded.last?.node;
  const rebalance = useQuery("rebalance", FAST_MS).data?.rebalance;
  const actions = here && html`
    <${RebalanceButton} rebalance=${rebalance} />
    <${Button} needs="operator" onClick=${() => editLogLevel(here)}>Log level<//>`;
  return html`
    <${Page} title="Nodes" intro=${here && `This console is served by ${here}.`} actions=${actions}>
      ${
        whenLoaded(loaded, (cluster) => html`
        ${rebalance && html`<${RebalanceProgress} rebalance=${rebalance} />`}
        <${Card}>
          ${
            table(cluster.members, {
              label: "Nodes",
              empty: "The cluster has not formed yet.",
              key: ({ id }) => id,
              columns: [
                ["Node", ({ name }) => html`<a href=${href("clients", "", { node: name })}>${name}</a>`],
                ["State", (node) => state(node, Boolean(loaded.data) && !cluster.missing_quorum, cluster)],
                [
                  "Address",
                  ({ mesh, zone }) => html`${code(mesh)}${zone && html`<div class="soft">Zone ${zone}</div>`}`,
                ],
                ["Clients", (node) => number(load(node)?.online), "number"],
                ["Received / s", (node) => rate(load(node)?.received_per_second), "number"],
                ["Sent / s", (node) => rate(load(node)?.sent_per_second), "number"],
                ["Partitions", ({ partitions }) => partitions, "number"],
                ["Actions", (node) =>
                  !node.leaving && html`
                <${Button} needs="operator" aria-label="${
                  node.draining ? "Resume" : "Drain"
                } ${node.name}" onClick=${() => drain(node, load(node)?.online)}>${
                  node.draining ? "Resume" : "Drain"
                }<//>
                <${Button} needs="operator" kind="risky" aria-label="Remove ${node.name}" onClick=${() =>
                  remove(node, cluster)}>Remove<//>`, "actions"],
              ],
            })
          }
        <//>`)
      }
      <${FaultTolerance} />
      <${NodeResources} />
    <//>`;
}
