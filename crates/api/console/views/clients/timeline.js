// When a client was online: its recent connections, and older ones if the connection history is on.

import { query, request, segment } from "../../api/http.js";
import { useLoad } from "../../api/polling.js";
import { disconnectReason, duration, NONE, time } from "../../ui/format.js";
import { Card, code, ErrorNotice, Segmented } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { CutList, table } from "../../ui/table.js";

const EVENTS_PER_REQUEST = 1000;
const HISTORY_INTERVAL_MS = 30_000;
const RANGES = [["600000", "10 min"], ["3600000", "1 hour"], ["86400000", "24 hours"], ["259200000", "3 days"]];
/** A brief connection is drawn this wide, so that it stays visible. */
const BAR_PERCENT_MIN = 0.3;
/** The node and the history time the same connect by different clocks. */
const CLOCK_TOLERANCE_MS = 1000;

/**
 * @param {string} id
 * @param {number} spanMs
 * @param {number} requests
 * @param {AbortSignal} signal
 * @returns {Promise<Api.Connections | null>}
 */
async function loadHistory(id, spanMs, requests, signal) {
  if (!(await request("history", { signal })).items[0]?.connections) return null;

  const from = Date.now() - spanMs;
  const read = (/** @type {string | undefined} */ cursor) =>
    request(`clients/${segment(id)}/connections${query({ from, cursor, limit: EVENTS_PER_REQUEST })}`, { signal });

  const history = await read(undefined);
  for (let sent = 1; sent < requests && history.next; sent++) {
    const { events, next } = await read(history.next);
    history.events.push(...events);
    history.next = next;
  }
  return history;
}

/** @param {{ id: string, recent: Api.RecentConnection[], online: boolean | null }} props */
export function Timeline({ id, recent, online }) {
  const [range, setRange] = useState("3600000");
  const spanMs = Number(range);
  const [requests, setRequests] = useState(1);
  const { data, last: history, error } = useLoad(
    `${range} ${requests}`,
    (signal) => loadHistory(id, spanMs, requests, signal),
    HISTORY_INTERVAL_MS,
  );
  // The port tells apart the connections of a client that reconnects several times in a second.
  const isRecent = (/** @type {Api.PresenceEventData} */ { connected_at, peername }) =>
    recent.some((one) =>
      one.address === (peername ?? one.address) && Math.abs(one.connected_at - (connected_at ?? 0)) < CLOCK_TOLERANCE_MS
    );
  const older = (history?.events ?? []).filter((event) =>
    event.disconnected_at && event.connected_at && !isRecent(event)
  )
    .map((event) => /** @type {Api.RecentConnection} */ ({ ...event, address: event.peername }));
  const all = [...recent, ...older].sort((a, b) => b.connected_at - a.connected_at);
  const now = Date.now();
  const percent = (/** @type {number} */ at) => Math.max(0, Math.min(100, 100 - ((now - at) / spanMs) * 100));
  const bars = all.flatMap(({ connected_at, disconnected_at }) => {
    // An open connection extends to now only while the cluster confirms it.
    const end = percent(disconnected_at ?? (online ? now : connected_at));
    const width = Math.max(BAR_PERCENT_MIN, end - percent(connected_at));
    return end > 0 ? [html`<span style=${{ left: `${Math.max(0, end - width)}%`, width: `${width}%` }} />`] : [];
  });
  // Without the history, no other time range has connections either.
  if (all.length === 0 && !history && !error) return null;
  const share = data?.online_share;
  return html`
    <${Card} title="Timeline" id="timeline" actions=${html`<${Segmented} label="Time range" options=${RANGES} value=${range} onChange=${setRange} />`}>
      <${ErrorNotice} error=${error} />
      <div class="timeline" role="img" aria-label="Times online. The table below lists the connections.">${bars}</div>
      <div class="row spread soft"><span>${time(now - spanMs)}</span><span>Now</span></div>
      <p class="soft">
        ${"Green is online; grey is offline or not recorded. "}
        ${typeof share === "number" && `Online for ${(share * 100).toFixed(1)} % of the recorded time. `}
        ${history === null && "Turn on the connection history to keep more than the recent connections."}
      </p>
      ${
        all.length > 0 && table(all, {
          label: "Connections",
          empty: "",
          columns: [
            ["Connected", (one) => time(one.connected_at), "nowrap"],
            [
              "Duration",
              (
                one,
              ) => (one.disconnected_at || online ? duration((one.disconnected_at ?? now) - one.connected_at) : NONE),
              "nowrap",
            ],
            ["Node", (one) => one.node ?? NONE],
            ["Address", (one) => code(one.address)],
            ["End", (one) => (one.reason ? disconnectReason(one.reason) : online ? "Still connected" : "Unknown")],
          ],
        })
      }
      ${
        history?.next
        && html`<${CutList} onContinue=${() => setRequests(requests + 1)}>This time range has more connections.<//>`
      }
    <//>`;
}
