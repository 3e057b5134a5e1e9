// All fleets with their counts, and the worst of them for the overview.

import { query } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { href } from "../../router.js";
import { NONE, number, plural } from "../../ui/format.js";
import { badge, Button, Card, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { deviceCount, shareCell } from "../../ui/state_bar.js";
import { table } from "../../ui/table.js";
import { editFleet } from "./fleet_form.js";
import { rollCallHref, SCAN_MS } from "./roll_call_source.js";

export const WORST_SHOWN = 5;

/** @type {(name: string) => Html} */
export const fleetLink = (name) => html`<a href=${href("fleets", name)}>${name}</a>`;

/** @type {(open: number, muted: number) => Html} */
export const alertBadges = (open, muted) =>
  open === 0
    ? "None"
    : html`<div class="row">${open > muted && badge("bad", `${number(open - muted)} open`)}${
      muted > 0 && badge("plain", `${number(muted)} muted`)
    }</div>`;

/**
 * An alert belongs to one rule, and so to one fleet.
 * @type {(fleets: Api.FleetCounts[]) => number}
 */
export const unmutedAlerts = (fleets) =>
  fleets.reduce((sum, { alerts, muted_alerts }) => sum + alerts - muted_alerts, 0);

/** @type {(names: string[]) => Html} */
export const countingNotices = (names) =>
  names.map((name) => html`<${Notice}>The devices of ${fleetLink(name)} are being counted.<//>`);

/** @type {(counts: Api.FleetCounts, rules?: Api.AlertRule[]) => Html} */
function alertCell({ fleet, alerts, muted_alerts }, rules) {
  if (alerts > 0) return alertBadges(alerts, muted_alerts);
  if (!rules) return NONE;
  return rules.some((rule) => rule.fleet === fleet) ? badge("good", "None open") : badge("plain", "No rule");
}

/** @type {(counts: Api.FleetCounts) => number} */
const shareOfAll = (counts) => (deviceCount(counts) ? counts.online / deviceCount(counts) : 1);

/** @type {(one: Api.FleetCounts, other: Api.FleetCounts) => number} */
const worstFirst = (one, other) => shareOfAll(one) - shareOfAll(other) || unmutedAlerts([other]) - unmutedAlerts([one]);

/** @param {{ fleets: Api.FleetCounts[], rules?: Api.AlertRule[] }} props */
export function WorstFleets({ fleets, rules }) {
  const showAll = fleets.length > WORST_SHOWN
    && html`<a class="button" href=${href("fleets")}>Show all ${fleets.length} fleets</a>`;
  return html`
    <${Card} title=${fleets.length > 1 ? "Worst fleets" : "Fleets"} id="fleets" actions=${showAll}>
      ${
        table([...fleets].sort(worstFirst).slice(0, WORST_SHOWN), {
          label: "Fleets",
          empty: "",
          key: ({ fleet }) => fleet,
          columns: [
            ["Fleet", ({ fleet }) => fleetLink(fleet)],
            ["Online, of all its devices", shareCell, "wide"],
            ["Alerts", (counts) => alertCell(counts, rules)],
          ],
        })
      }
    <//>`;
}

export function Fleets() {
  const loaded = useQuery("fleet-counts");
  const withUsers = useQuery(`fleet-counts${query({ users: true })}`, SCAN_MS).data?.fleets;
  const rules = useQuery("alert-rules").data?.items;
  const actions = html`
    ${can("admin") && html`<a class="button" href=${href("devices", "import")}>Import devices</a>`}
    <${Button} needs="admin" kind="primary" onClick=${() => editFleet()}>Create fleet<//>`;
  const rollCall = (/** @type {Api.FleetCounts} */ { fleet }) =>
    html`<a aria-label="Roll call of ${fleet}" href=${rollCallHref(fleet)}>Roll call</a>`;

  const neverConnected = (/** @type {Api.FleetCounts} */ { fleet, never_connected }) => {
    const users = withUsers?.find((counts) => counts.fleet === fleet)?.never_connected_users;
    return users ? `${number(never_connected)} + ${plural(users, "user")}` : number(never_connected);
  };

  return html`
    <${Page} title="Fleets" intro="A fleet is a named set of devices, with exact counts and its own alerts. A device can be in several." actions=${actions}>
      <${Card}>
        ${
          whenLoaded(loaded, ({ fleets, not_ready }) => [
            countingNotices(not_ready),
            table(fleets, {
              label: "Fleets",
              empty: not_ready.length ? "No other fleets." : "No fleets yet.",
              key: ({ fleet }) => fleet,
              columns: [
                ["Fleet", ({ fleet }) => fleetLink(fleet)],
                ["Online, of all its devices", shareCell, "wide"],
                ["Offline", ({ offline }) => number(offline), "number"],
                ["Never connected", neverConnected, "number"],
                ["Alerts", (counts) => alertCell(counts, rules)],
                ["Missing devices", rollCall, "nowrap"],
              ],
            }),
          ])
        }
      <//>
    <//>`;
}
