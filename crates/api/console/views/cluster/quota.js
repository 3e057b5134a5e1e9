// The cluster's limits, and how much of each is in use.

import { FAST_MS, useQuery } from "../../api/polling.js";
import { NONE, number, words } from "../../ui/format.js";
import { Card, Meter, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

const WARN_SHARE = 0.8;

export function Quota() {
  const loaded = useQuery("quota", FAST_MS);
  return html`
    <${Page} title="Quota" intro="Limits are set in the configuration and shared among the nodes. A rate is measured only if it has a limit.">
      <${Card}>
        ${
          whenLoaded(loaded, ({ limits }) => table(limits, {
            label: "Limits",
            empty: "No limits.",
            columns: [
              ["Quota", ({ name }) => words(name)],
              [
                "In use",
                ({ name, limit, demand }) => (limit || !name.endsWith("_per_second") ? number(demand) : NONE),
                "number",
              ],
              ["Limit", ({ limit }) => (limit ? number(limit) : "Unlimited"), "number"],
              ["Usage", ({ name, limit, demand }) => (limit
                ? html`<${Meter} label=${words(name)} value=${demand} max=${limit} warn=${
                  demand >= limit * WARN_SHARE
                } /> ${Math.round((demand / limit) * 100)} %`
                : NONE), "nowrap"],
              ["Per node", ({ limit, nodes }) => (limit
                ? nodes.map(({ node, id, demand, granted }) =>
                  html`<div>${node ?? id}: ${number(demand)} of ${number(granted)}</div>`
                )
                : NONE)],
            ],
          }))
        }
      <//>
    <//>`;
}
