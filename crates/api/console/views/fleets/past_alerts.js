// The alerts that were raised and cleared earlier, from the message history.

import { CREATE_ONLY, query, readForUpdate, reload, request, segment } from "../../api/http.js";
import { parseJson } from "../../api/json.js";
import { usePages } from "../../api/paging.js";
import { useQuery } from "../../api/polling.js";
import { duration, NONE, time } from "../../ui/format.js";
import { badge, Button, Card, Empty, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { detailsCell, subjectLink } from "./alert_cells.js";
import { fleetLink } from "./list.js";

const TOPIC = "$rollcall-alerts/#";
/** A search reads the whole history if it has few alerts. */
const SEARCH_MS = 30_000;

/** @type {import("../../ui/table.js").Column<Api.AlertEventData>[]} */
const COLUMNS = [
  ["Time", ({ timestamp }) => time(timestamp), "nowrap"],
  ["Event", ({ reason }) => (reason ? badge("good", "Cleared") : badge("bad", "Raised")), "nowrap"],
  ["Devices", (event) => subjectLink(event, event.clientid)],
  ["Fleet", ({ fleet }) => fleetLink(fleet)],
  ["Rule", ({ rule }) => rule],
  ["Details", detailsCell, "wide"],
  ["Lasted", ({ reason, since, timestamp }) => (reason ? duration(timestamp - since) : NONE), "nowrap"],
];

/** @param {string} [name] of the history's setting, if it exists */
async function recordAlerts(name) {
  if (name) {
    const path = /** @type {const} */ (`history/${segment(name)}`);
    const { value, headers } = await readForUpdate(path);
    await request(path, { method: "PUT", headers, body: { ...value, filters: [...(value.filters ?? []), TOPIC] } });
  } else {
    const body = { filters: [TOPIC], connections: false };
    await request(`history/${segment("default")}`, { method: "PUT", headers: CREATE_ONLY, body });
  }

  toast("The history now records alerts.");
  reload();
}

/** @type {(field: string, value?: string) => string[]} */
const equals = (field, value) => (value ? [`payload.${field} = '${value.replaceAll("'", "''")}'`] : []);

/** @param {{ fleet?: string, rule?: string }} props */
export function PastAlerts({ fleet, rule }) {
  const settings = useQuery("history");
  const setting = settings.last?.items[0];
  const isRecorded = Boolean(setting?.filters?.some((filter) => filter.startsWith("$rollcall-alerts/")));
  const where = [...equals("fleet", fleet), ...equals("rule", rule)].join(" AND ");

  /** @type {Pages<Api.AlertEventData>} */
  const pages = usePages(isRecorded ? `past alerts ${where}` : null, async (cursor, limit, signal) => {
    const page = await request(`messages${query({ topic: TOPIC, where, order: "desc", cursor, limit })}`, { signal });
    return { items: page.messages.map(({ payload }) => parseJson(payload ?? "{}")), next: page.next };
  }, SEARCH_MS);

  const turnOn = html`<${Button} needs="admin" onClick=${() => recordAlerts(setting?.name)}>Record alerts<//>`;
  const empty = `No alert was raised or cleared since the recording began. The history keeps ${
    duration((setting?.age_s ?? 0) * 1000)
  }.`;
  const content = () => (isRecorded
    ? pagedTable(pages, { label: "Past alerts", empty, columns: COLUMNS })
    : html`<${Empty}>The history does not record alerts yet.<//>`);

  return html`
    <${Card} title="Past alerts" id="past-alerts" actions=${settings.data && !isRecorded && turnOn}>
      ${whenLoaded(settings, content)}
    <//>`;
}
