// The current counts of the sites that have open alerts. An alert's own text stays as it was raised.

import { query, request, segment } from "../../api/http.js";
import { useLoad } from "../../api/polling.js";
import { number } from "../../ui/format.js";
import { html } from "../../ui/preact.js";
import { SCAN_MS } from "./roll_call_source.js";

/** @typedef {Map<string, Api.LabelCount[]>} SiteCounts the counts of each value, by the path that returns them */

/** @param {Api.Alert} alert */
function siteOf({ client_id, fleet, labels }) {
  const [[label, value] = []] = Object.entries(labels ?? {});
  if (client_id || !label) return undefined;

  return { path: /** @type {const} */ (`fleets/${segment(fleet)}/label-counts${query({ label })}`), value };
}

/**
 * Scans each fleet once per label, however many of its sites have an alert.
 * @type {(alerts?: Api.Alert[]) => SiteCounts | undefined}
 */
export function useSiteCounts(alerts = []) {
  const paths = [...new Set(alerts.flatMap((alert) => siteOf(alert)?.path ?? []))].sort();

  return useLoad(paths.join() || null, async (signal) => {
    /** @type {SiteCounts} */
    const counts = new Map();
    for (const path of paths) counts.set(path, (await request(path, { signal })).values);
    return counts;
  }, SCAN_MS).data;
}

/** @type {(alert: Api.Alert, counts?: SiteCounts) => Html} */
export function currentSiteCount(alert, counts) {
  const site = siteOf(alert);
  if (!site) return null;

  const now = counts?.get(site.path)?.find(({ value }) => value === site.value);
  return html`<div><b>Now: ${
    now ? `${number(now.devices - now.online)} of ${number(now.devices)} not online` : "unknown"
  }</b></div>`;
}
