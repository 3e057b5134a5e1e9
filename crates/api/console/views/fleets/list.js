// All fleets with their counts, and the worst of them for the overview.

import { useQuery } from "../../api/polling.js";
import { href } from "../../router.js";
import { NONE, number } from "../../ui/format.js";
import { badge, Button, Card, Meter, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { editFleet } from "./fleet_form.js";

const WORST_SHOWN = 5;

/** @type {(name: string) => Html} */
export const fleetLink = (name) => html`<a href=${href("fleets", name)}>${name}</a>`;

/** @type {(counts: Api.FleetCounts) => string} */
export const onlineShare = ({ online_percent }) => (typeof online_percent === "number" ? `${online_percent}%` : NONE);

/** @type {(open: number, muted: number) => Html} */
export const alertBadges = (open, muted) =>
  open === 0
    ? "None"
    : html`<div class="row">${open > muted && badge("bad", `${number(open - muted)} open`)}${
      muted > 0 && badge("plain", `${number(muted)} muted`)
    }</div>`;

/** @type {(fleets: Api.FleetCounts[], empty: string) => Html} */
const fleetTable = (fleets, empty) => table(fleets, {
  label: "Fleets",
  empty,
  key: ({ fleet }) => fleet,
  columns: [
    ["Fleet", ({ fleet }) => fleetLink(fleet)],
    [
      "Online share",
      (counts) =>
        html`<div>${onlineShare(counts)}</div><${Meter} label="Online share of ${counts.fleet}" value=${
          counts.online_percent ?? 0
        } max=${100} />`,
    ],
    ["Devices", ({ devices }) => number(devices), "number"],
    ["Online", ({ online }) => number(online), "number"],
    ["Offline", ({ offline }) => number(offline), "number"],
    ["Never connected", ({ never_connected }) => number(never_connected), "number"],
    ["Alerts", ({ alerts, muted_alerts }) => alertBadges(alerts, muted_alerts)],
  ],
});

/** @type {(one: Api.FleetCounts, other: Api.FleetCounts) => number} */
const worstFirst = (one, other) =>
  other.alerts - other.muted_alerts - (one.alerts - one.muted_alerts)
  || (one.online_percent ?? 100) - (other.online_percent ?? 100);

/** Shows nothing in a cluster without fleets. */
export function WorstFleets() {
  const loaded = useQuery("fleet-counts");
  const count = loaded.data?.fleets.length;
  if (!count) return null;
  const showAll = count > WORST_SHOWN && html`<a class="button" href=${href("fleets")}>Show all ${count} fleets</a>`;
  return html`
    <${Card} title="Fleets" id="fleets" actions=${showAll}>
      ${whenLoaded(loaded, ({ fleets }) => fleetTable([...fleets].sort(worstFirst).slice(0, WORST_SHOWN), ""))}
    <//>`;
}

export function Fleets() {
  const loaded = useQuery("fleet-counts");
  const create = html`<${Button} needs="admin" kind="primary" onClick=${() => editFleet()}>Create fleet<//>`;
  return html`
    <${Page} title="Fleets" intro="A fleet is a named set of devices, with exact counts and its own alerts." actions=${create}>
      <${Card}>
        ${
          whenLoaded(loaded, ({ fleets, not_ready }) => [
            not_ready.map((name) => html`<${Notice}>The devices of ${fleetLink(name)} are being counted.<//>`),
            fleetTable(fleets, not_ready.length ? "No other fleets." : "No fleets yet."),
          ])
        }
      <//>
    <//>`;
}
