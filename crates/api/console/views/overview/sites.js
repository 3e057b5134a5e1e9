// The sites of one fleet with the lowest online share. Any other label can take the place of the site.

import { query, request, segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useLoad, useQuery } from "../../api/polling.js";
import { href, setParams } from "../../router.js";
import { capitalize, number } from "../../ui/format.js";
import { unknownParam } from "../../ui/no_match.js";
import { Card, Empty, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { shareCell } from "../../ui/state_bar.js";
import { table } from "../../ui/table.js";
import { chooseLabel } from "../fleets/label_counts.js";
import { WORST_SHOWN } from "../fleets/list.js";
import { rollCallHref, SCAN_MS } from "../fleets/roll_call_source.js";

/** @param {{ fleets: Api.FleetCounts[], params: Route["params"] }} props */
export function WorstSites({ fleets, params }) {
  const largest = fleets.reduce((one, other) => (other.devices > one.devices ? other : one));
  const { fleet } = fleets.find((one) => one.fleet === params.fleet) ?? largest;
  const labels = useQuery(`fleets/${segment(fleet)}/labels`, SCAN_MS);
  const names = labels.last?.labels ?? [];
  const label = chooseLabel(names, params.by);
  const counts = useLoad(
    label === undefined ? null : JSON.stringify([fleet, label]),
    (signal) => request(`fleets/${segment(fleet)}/label-counts${query({ label, limit: WORST_SHOWN })}`, { signal }),
    SCAN_MS,
  );

  /** @type {(title: string, param: string, options: string[], value?: string) => Html} */
  const choice = (title, param, options, value) =>
    options.length > 1 && html`
    <select aria-label=${title} value=${value} onChange=${(event) =>
      setParams({ ...params, [param]: event.target.value })}>
      ${options.map((option) => html`<option value=${option}>${option}</option>`)}
    </select>`;
  const actions = [
    choice("Sites of fleet", "fleet", fleets.map((one) => one.fleet), fleet),
    choice("Label", "by", names, label),
  ];

  const importHint = html` <a href=${href("devices", "import")}>Import a sheet</a> with a column such as “site”.`;
  const noLabels = html`<${Empty}>The devices of ${fleet} have no labels.${can("admin") && importHint}<//>`;
  const rows = whenLoaded(counts, ({ values, total }) => [
    table(values.filter(({ value }) => value), {
      label: "Worst sites",
      empty: `No device of ${fleet} has this label.`,
      columns: [
        [
          capitalize(label ?? ""),
          ({ value }) => html`<a href=${rollCallHref(fleet, { label, value })}>${value}</a>`,
        ],
        [`Online in ${fleet}`, shareCell, "wide"],
        ["Offline", ({ offline }) => number(offline), "number"],
        ["Never connected", ({ never_connected }) => number(never_connected), "number"],
      ],
    }),
    total > WORST_SHOWN
    && html`<p class="soft">The worst ${WORST_SHOWN} of ${number(total)}. <a href=${
      href("fleets", fleet, { by: label })
    }>See the others</a></p>`,
  ]);

  const isSite = label === undefined || label.toLowerCase() === "site";
  return html`
    <${Card} title=${isSite ? "Worst sites" : `Worst by ${label}`} id="sites" actions=${actions}>
      ${unknownParam("fleet", "counted fleet", fleets.map((one) => one.fleet))}
      ${unknownParam("by", "label", labels.last?.labels)}
      ${whenLoaded(labels, () => (label === undefined ? noLabels : rows))}
    <//>`;
}
