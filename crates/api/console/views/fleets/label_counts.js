// A fleet, broken down by one label of its devices.

import { query, request, segment } from "../../api/http.js";
import { useLoad, useQuery } from "../../api/polling.js";
import { setParams } from "../../router.js";
import { number, plural } from "../../ui/format.js";
import { DidYouMean, unknownParam } from "../../ui/no_match.js";
import { Button, Card, Empty, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { shareCell } from "../../ui/state_bar.js";
import { table } from "../../ui/table.js";
import { exportCsv, rollCallHref, SCAN_MS } from "./roll_call_source.js";

const WORST_SHOWN = 10;

/** @type {(labels: string[], wanted?: string) => string | undefined} */
export function chooseLabel(labels, wanted) {
  if (wanted && labels.includes(wanted)) return wanted;

  // An import gives all devices of a fleet the same label `fleet`.
  return labels.find((name) => name.toLowerCase() === "site") ?? labels.find((name) => name !== "fleet") ?? labels[0];
}

/** @type {(fleet: string, label: string, rows: Api.LabelCount[], empty: Html) => Html} */
function valueTable(fleet, label, rows, empty) {
  const link = (/** @type {Api.LabelCount} */ { value }) =>
    value
      ? html`<a href=${rollCallHref(fleet, { label, value })}>${value}</a>`
      : html`<a href=${rollCallHref(fleet, { label, lacking: true })}><i>No label</i></a>`;

  return table(rows, {
    label: "Counts by label",
    empty,
    key: ({ value }) => value ?? "",
    columns: [
      [label, link],
      ["Online, of all its devices", shareCell, "wide"],
      ["Offline", ({ offline }) => number(offline), "number"],
      ["Never connected", ({ never_connected }) => number(never_connected), "number"],
    ],
  });
}

/** @param {{ fleet: string, label: string }} props */
function Values({ fleet, label }) {
  const [showsAll, setShowsAll] = useState(false);
  const [search, setSearch] = useState("");
  const limit = showsAll ? undefined : WORST_SHOWN;
  const loaded = useLoad(
    JSON.stringify([fleet, label, limit]),
    (signal) => request(`fleets/${segment(fleet)}/label-counts${query({ label, limit })}`, { signal }),
    SCAN_MS,
  );

  const text = search.trim().toLowerCase();
  const matches = (/** @type {Api.LabelCount} */ { value }) => (value ?? "").toLowerCase().includes(text);
  const searchField = html`
    <input type="search" aria-label="Find a value" placeholder="Find a value" value=${search} onInput=${(event) =>
      setSearch(event.target.value)} />`;

  const names = loaded.last?.values.flatMap(({ value }) => value ?? []) ?? [];
  const target = (/** @type {string} */ value) => rollCallHref(fleet, { label, value });
  const empty = html`No value matches.<${DidYouMean} text=${search} candidates=${names} target=${target} />`;

  return whenLoaded(loaded, ({ values, total }) => html`
    <div class="row spread">
      <span class="soft">${plural(total, "value")}, lowest online share first</span>
      <div class="row">${
        showsAll ? searchField : total > WORST_SHOWN && html`<${Button} onClick=${() => setShowsAll(true)}>Show all<//>`
      }</div>
    </div>
    ${valueTable(fleet, label, values.filter(matches), empty)}`);
}

/** @param {{ fleet: string, params: Route["params"] }} props */
export function LabelCounts({ fleet, params }) {
  const labels = useQuery(`fleets/${segment(fleet)}/labels`, SCAN_MS);
  const names = labels.last?.labels ?? [];
  const label = chooseLabel(names, params.by);

  const actions = label !== undefined && html`
    <select aria-label="Label" value=${label} onChange=${(event) => setParams({ ...params, by: event.target.value })}>
      ${names.map((name) => html`<option value=${name}>${name}</option>`)}
    </select>
    <${Button} onClick=${() => exportCsv({ name: fleet }, { label })}>Export counts<//>`;
  const content = label === undefined
    ? html`<${Empty}>No device has a label. Import a sheet with a column such as “site” to count per site.<//>`
    : html`<${Values} key=${label} fleet=${fleet} label=${label} />`;

  return html`<${Card} title="By label" id="by-label" actions=${actions}>${
    whenLoaded(labels, () => [unknownParam("by", "label", names), content])
  }<//>`;
}
