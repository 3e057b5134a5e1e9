// The top of the overview: the devices of all fleets by state, or the first steps if there is no fleet.

import { request } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useLoad } from "../../api/polling.js";
import { SEARCH_MS } from "../../api/search.js";
import { href } from "../../router.js";
import { NONE, number, plural } from "../../ui/format.js";
import { icon } from "../../ui/icons.js";
import { Button, ErrorNotice, figures } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { percentOf, stateBar } from "../../ui/state_bar.js";
import { editFleet } from "../fleets/fleet_form.js";
import { unmutedAlerts } from "../fleets/list.js";
import { rollCallHref } from "../fleets/roll_call_source.js";

/** @type {(fleets: Api.FleetCounts[], hasRules: boolean) => string} */
function alertNote(fleets, hasRules) {
  if (!hasRules) return "No fleet has an alert rule";

  const alerting = fleets.filter(({ alerts, muted_alerts }) => alerts > muted_alerts).length;
  const muted = fleets.reduce((sum, { muted_alerts }) => sum + muted_alerts, 0);
  const where = alerting > 0 ? `In ${plural(alerting, "fleet")}` : "In all fleets";
  return muted > 0 ? `${where}, besides ${number(muted)} muted` : where;
}

/** @param {{ fleets: Api.FleetCounts[], isCurrent: boolean, rules?: Api.AlertRule[] }} props */
export function DeviceTotals({ fleets, isCurrent, rules }) {
  // Only the cluster can tell which devices are in several fleets. The counters of a single fleet need no scan.
  const union = useLoad(
    fleets.length > 1 ? fleets.map(({ fleet }) => fleet).join() : null,
    (signal) => request("fleet-totals", { signal }),
    SEARCH_MS,
  );
  const single = fleets.length === 1 ? { ...fleets[0], fleets: [fleets[0].fleet] } : undefined;
  // Old numbers must not pass for current ones.
  const totals = isCurrent ? single ?? union.data : undefined;
  const alerts = isCurrent ? unmutedAlerts(fleets) : undefined;

  const link = single ? rollCallHref(single.fleet) : href("fleets");
  /** @type {(state: "online" | "offline" | "never_connected", label: string, tone: Tone) => Figure} */
  const figure = (state, label, tone) => ({
    label,
    icon: state,
    link,
    value: number(totals?.[state]),
    note: totals?.devices ? `${percentOf(totals[state], totals.devices)} of ${plural(totals.devices, "device")}` : NONE,
    tone: Boolean(totals?.[state]) && tone,
  });
  const coverage = totals && (single
    ? `The counts cover the fleet ${single.fleet}.`
    : `The counts cover ${plural(totals.fleets.length, "fleet")}. A device in several fleets counts once.`);

  return html`
    <section id="totals" class="stack" aria-label="Devices">
      ${isCurrent && html`<${ErrorNotice} error=${union.error} />`}
      ${
        figures([
          figure("online", "Online", "good"),
          figure("offline", "Offline", "bad"),
          figure("never_connected", "Never connected", "warn"),
          {
            label: "Open alerts",
            icon: "bell",
            link: href("alerts", "", { muted: "false" }),
            value: number(alerts),
            note: alerts === undefined ? NONE : alertNote(fleets, rules?.length !== 0),
            tone: Boolean(alerts) && "bad",
          },
        ])
      }
      ${totals && totals.devices > 0 && stateBar(totals)}
      ${coverage && html`<small>${coverage} Clients outside a fleet appear only under Traffic.</small>`}
    </section>`;
}

export function FirstSteps() {
  return html`
    <section id="start" class="card start">
      <div class="stack">
        <span class="emblem">${icon("roll_call")}</span>
        <h2>See which devices are missing</h2>
        <p class="soft">Rollcall counts the devices of each fleet, and this cluster has no fleet yet.</p>
        <div class="row">
          ${
            can("admin")
            && html`<a class="button primary" href=${href("devices", "import")}>${icon("upload")}Import devices</a>`
          }
          <${Button} needs="admin" onClick=${() => editFleet()}>Create fleet<//>
        </div>
      </div>
      <ol>
        <li><b>Import a spreadsheet</b> with client ids, passwords and labels such as the site. If the devices connect
          ${" "}already, create a fleet from a pattern of their ids.</li>
        <li><b>Take the roll call</b> to list the devices that are offline or have never connected.</li>
        <li><b>Create an alert rule</b> to be notified when a device or a whole site goes offline.</li>
      </ol>
    </section>`;
}
