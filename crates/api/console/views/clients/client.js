// Everything about one client, starting with what is wrong with it.

import { segment } from "../../api/http.js";
import { FAST_MS, useQuery } from "../../api/polling.js";
import { useReloadOnTransition } from "../../api/streams.js";
import { href } from "../../router.js";
import { ago, bytes, disconnectReason, duration, plural, protocol, time, words } from "../../ui/format.js";
import { ViewMessageButton } from "../../ui/message.js";
import { Button, Card, code, Empty, facts, Notice, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { ClientFleets } from "../fleets/alerts.js";
import { CallForm, focusCallForm } from "./call_form.js";
import { denialTable } from "./denials.js";
import { PacketTrace } from "./packet_trace.js";
import { sessionCard, subscriptionsCard } from "./session_cards.js";
import { KickButton, statusBadge } from "./status.js";
import { Timeline } from "./timeline.js";

/** @param {Route} route */
export function Client({ name: id }) {
  const loaded = useQuery(`clients/${segment(id)}/details`, FAST_MS);
  const fleets = useQuery(`clients/${segment(id)}/fleets`);
  useReloadOnTransition(id);
  const { data, error } = loaded;
  // Neither an old response nor a missing part may be shown as offline.
  const online = !data || error || data.unavailable.includes("presence") ? null : (data.presence?.online ?? false);
  const actions = html`
    <${Button} needs="operator" onClick=${focusCallForm}>Call…<//>
    <a class="button" href=${href("history", "", { client_id: id })}>Message history</a>
    ${online && html`<${KickButton} id=${id} />`}`;
  return html`
    <${Page} title=${id} parent=${["clients", "Clients"]} actions=${actions}
      badge=${html`<span id="status" role="status">${Boolean(data || error) && statusBadge(online)}</span>`}>
      ${
        whenLoaded(loaded, (details) => html`
        ${unansweredNotice(details.unavailable)}
        <div id="findings" class="stack">${findings(details, online, fleets.data?.alerts.length ?? 0)}</div>
        <${ClientFleets} loaded=${fleets} />
        <div class="columns">${connectionCard(details)}${sessionCard(details)}</div>
        <${Timeline} id=${id} recent=${details.connections} online=${online} />
        ${subscriptionsCard(details)}
        <${Card} title="Rejections" id="denials">${denialTable(details.refusals, false)}<//>`)
      }
      <${CallForm} key=${id} id=${id} />
      <${PacketTrace} clientId=${id} />
    <//>`;
}

/**
 * @param {Api.ClientDetails} details
 * @param {boolean | null} online
 * @param {number} alerts
 */
function findings({ client_id, findings: found, presence, unavailable }, online, alerts) {
  if (found.length === 0 && alerts > 0) {
    return html`<${Notice} tone="warn">This device has ${plural(alerts, "open alert")}.<//>`;
  }
  if (found.length === 0 && online !== null && unavailable.length === 0) {
    return presence
      ? html`<${Notice} tone="good">No problems found.<//>`
      : html`
        <${Notice}>
          <div class="row spread">
            There is no record of this client id. Client ids are case-sensitive.
            <a class="button" href=${href("clients", "", { text: client_id })}>Find ids that contain it</a>
          </div>
        <//>`;
  }
  return found.map(({ cause, message, at }) => html`
    <div class="notice warn" data-cause=${cause}>
      <div class="row spread"><b>${words(cause)}</b>${at && html`<span>${ago(at)}</span>`}</div>
      <p>${message}</p>
    </div>`);
}

/** @param {Api.Traffic | null | undefined} counts */
const traffic = (counts) =>
  counts && `${plural(counts.messages, "message")}, ${plural(counts.packets, "packet")}, ${bytes(counts.bytes)}`;

/** @param {Api.ClientDetails} details */
function connectionCard({ presence, connection, connections, will, unavailable }) {
  const keepAlive = connection?.keep_alive ?? presence?.keep_alive;
  const last = presence?.last_disconnect;
  const address = connection?.address ?? connections[0]?.address;
  return html`
    <${Card} title="Connection" id="connection">
      ${
        presence || connection
          ? facts([
            [
              presence?.online ? "Online since" : "Offline since",
              presence?.since && `${time(presence.since)} (${ago(presence.since)})`,
            ],
            ["Node", connection?.node ?? presence?.node],
            [connection ? "Address" : "Last address", address && code(address)],
            ["User", connection?.username || presence?.username || "Anonymous"],
            ["Protocol", protocol(connection?.protocol_version ?? presence?.protocol_version)],
            ["Keep-alive", keepAlive === 0 ? "Off" : keepAlive && duration(keepAlive * 1000)],
            ["From the client", traffic(connection?.received)],
            ["To the client", traffic(connection?.sent)],
            ["Messages in flight", connection?.in_flight],
            ["Last disconnect", last && `${disconnectReason(last.reason)}, ${time(last.at)}`],
            [
              "Will",
              will
              && html`<div class="row">${code(will.topic)}${
                will.due_at && `due at ${time(will.due_at)}`
              }<${ViewMessageButton} message=${will} /></div>`,
            ],
            ["Epoch", presence?.epoch],
          ])
          : html`<${Empty}>${unavailable.includes("presence") ? "Unknown." : "No accepted connection is recorded."}<//>`
      }
    <//>`;
}
