// The version, uptime, CPU, memory and disk of each node.

import { useQuery } from "../../api/polling.js";
import { bytes, duration, NONE, number, rate } from "../../ui/format.js";
import { Card, Meter, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

const WARNING_SHARE = 0.8;

/** @type {(label: string, used: number | null | undefined, total: number | null | undefined, text?: string) => Html} */
function usage(label, used, total, text = `${bytes(used)} of ${bytes(total)}`) {
  if (typeof used !== "number" || !total) return NONE;
  return html`<div>${text}</div><${Meter} label=${label} value=${used} max=${total} warn=${
    used >= total * WARNING_SHARE
  } />`;
}

export function NodeResources() {
  return html`
    <${Card} title="Resources" id="resources">
      ${
        whenLoaded(useQuery("node-status"), ({ nodes, unanswered }) => [
          unansweredNotice(unanswered),
          table(nodes, {
            label: "Resources",
            empty: "No node responded.",
            columns: [
              ["Node", ({ node }) => node],
              ["Version", ({ version }) => version, "nowrap"],
              ["Uptime", ({ uptime_ms }) => duration(uptime_ms), "nowrap"],
              [
                "CPU",
                (one) =>
                  usage(
                    `CPU of ${one.node}`,
                    one.cpu_percent,
                    100,
                    `${rate(one.cpu_percent)}% of ${one.cpu_cores} ${one.cpu_cores === 1 ? "core" : "cores"}`,
                  ),
                "nowrap",
              ],
              ["Memory", (one) => usage(`Memory of ${one.node}`, one.memory_bytes, one.memory_limit_bytes), "nowrap"],
              ["Disk", (one) => usage(`Disk of ${one.node}`, one.disk_used_bytes, one.disk_total_bytes), "nowrap"],
              ["Client capacity", ({ connections_capacity }) => number(connections_capacity), "number"],
            ],
          }),
        ])
      }
    <//>`;
}
