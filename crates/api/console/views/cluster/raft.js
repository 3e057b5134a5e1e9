// Raft details: the cluster group, and the leader and replicas of each partition.

import { FAST_MS, useQuery } from "../../api/polling.js";
import { duration, plural } from "../../ui/format.js";
import { badge, Card, code, facts, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

export function Raft() {
  const cluster = useQuery("cluster", FAST_MS);
  const placement = useQuery("partitions", FAST_MS);
  const name = (/** @type {number} */ id) =>
    cluster.last?.members.find((member) => member.id === id)?.name ?? `node ${id}`;
  const replicas = (/** @type {Api.Partition} */ { replicas: ids, lags, leader }) =>
    ids.map((id, index) => {
      const lag = id === leader ? null : (lags?.[index] ?? null);
      return name(id) + (lag === null ? "" : lag === 0 ? " (in sync)" : ` (${plural(lag, "entry", "entries")} behind)`);
    }).join(", ");
  return html`
    <${Page} title="Raft" intro="A node reports replica lag only for the partitions that it leads.">
      <${Card} title="Cluster group">
        ${
          whenLoaded(cluster, (data) => facts([
            ["Leader", data.leader ?? badge("bad", "No leader")],
            ["Voters", data.members.filter(({ votes }) => votes).map((member) => member.name).join(", ")],
            ["Missing quorum", data.missing_quorum],
            ["Missing redundancy", Object.values(data.missing_redundancy ?? {}).join("; ") || null],
            ["Replicas per partition", data.replicas],
            ["Lease duration", duration(data.lease_ms)],
            ["Cluster id", code(data.id)],
          ]))
        }
      <//>
      <${Card} title="Partitions">
        ${
          whenLoaded(placement, ({ partitions }) => table(partitions, {
            label: "Partitions",
            empty: "The cluster has not formed yet.",
            columns: [
              ["Partition", ({ partition }) => partition],
              ["Leader", ({ leader = null }) => (leader === null ? badge("bad", "No leader") : name(leader))],
              ["Replicas", replicas],
              ["State", ({ moving }) => (moving ? badge("warn", "Moving") : "Stable")],
            ],
          }))
        }
      <//>
    <//>`;
}
