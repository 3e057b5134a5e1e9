// The cluster's limits, and how much of each is in use.

import { LargeInteger } from "../../api/json.js";
import { FAST_MS, useQuery } from "../../api/polling.js";
import { NONE, number, words } from "../../ui/format.js";
import { Button, Card, code, Meter, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { editResource } from "../integration/resource_form.js";

const WARN_SHARE = 0.8;
const METADATA = ["name", "revision", "warnings"];

/** The limits that take precedence over each node's configuration. */
function Overrides() {
  const loaded = useQuery("limits");
  const edit = html`<${Button} needs="admin" disabled=${!loaded.data} onClick=${() =>
    editResource("limits", loaded.data?.items[0]?.name)}>Change limits<//>`;
  return html`
    <${Card} title="Overrides" actions=${edit}>
      ${
        whenLoaded(loaded, ({ items }) => table(overridesOf(items[0] ?? {}), {
          label: "Overrides",
          empty: "None. Each node uses the limits of its configuration.",
          key: ([key]) => key,
          columns: [
            ["Limit", ([key]) => code(key)],
            [
              "Value",
              ([, value]) => (typeof value === "number" || value instanceof LargeInteger ? number(value) : code(value)),
              "number",
            ],
          ],
        }))
      }
    <//>`;
}

/** @param {Values} resource */
function overridesOf(resource) {
  return Object.entries(resource).filter(([key]) => !METADATA.includes(key));
}

export function Quota() {
  const loaded = useQuery("quota", FAST_MS);
  return html`
    <${Page} title="Quota" intro="The nodes share these limits. A rate is measured only if it has a limit.">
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
      <${Overrides} />
    <//>`;
}
