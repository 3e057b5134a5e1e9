// The cards of a device's labels and credential, and of its connection. Each is null if it would be empty.

import { bytes, disconnectReason, duration, plural, protocol, time, words } from "../../ui/format.js";
import { ViewMessageButton } from "../../ui/message.js";
import { Card, code, facts } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { fleetLink } from "../fleets/list.js";
import { addSubscriptionButton } from "./session_cards.js";

/** @type {(items: Html[]) => Html} */
const lines = (items) => (items.length > 0 ? items.map((item) => html`<div>${item}</div>`) : null);

/** @param {Api.DeviceReport} device */
export function deviceCard({ labels, fleets, credential, identity }) {
  /** @type {[string, Html][]} */
  const entries = [
    ["Labels", lines(labels.map(({ name, value }) => html`<span class="soft">${name}:</span> <bdi>${value}</bdi>`))],
    ["Fleets", fleets.length > 0 ? fleets.map((name, index) => [index > 0 && ", ", fleetLink(name)]) : null],
    ["Credential", credential && lines(credentialLines(credential))],
    ["Identity", identity && `${identity.enabled ? "Enabled" : "Disabled"}, created ${time(identity.created_at)}`],
  ];
  return entries.some(([, value]) => value) ? html`<${Card} title="Device" id="device">${facts(entries)}<//>` : null;
}

/** @param {Api.DeviceCredential} credential */
function credentialLines({ username, role, keys, certificates }) {
  const userNote = role ? `role ${role}` : "not a stored user";
  return [
    keys && "Tokens signed with its keys",
    username && (role || !keys) && html`User ${code(username)} <span class="soft">(${userNote})</span>`,
    // A revocation list or an inactive CA can reject a certificate whose stored state is active.
    ...certificates.map(({ id, state }) =>
      html`Certificate ${code(id)} <span class="soft">(${state === "ACTIVE" ? "Registered" : words(state)})</span>`
    ),
  ].filter(Boolean);
}

/** @param {Api.Traffic | null | undefined} counts */
const traffic = (counts) =>
  counts && `${plural(counts.messages, "message")}, ${plural(counts.packets, "packet")}, ${bytes(counts.bytes)}`;

/** @param {Api.ClientDetails} details */
export function connectionCard(details) {
  const { presence, connection, connections, subscriptions, will } = details;
  if (!presence && !connection) return null;

  const isOpen = Boolean(presence?.online ?? connection);
  const keepAlive = connection?.keep_alive ?? presence?.keep_alive;
  const previous = isOpen ? presence?.last_disconnect : null;
  const address = connection?.address ?? connections[0]?.address;
  return html`
    <${Card} title=${isOpen ? "Connection" : "Last connection"} id="connection"
      actions=${subscriptions.length === 0 && addSubscriptionButton(details)}>
      ${
        facts([
          ["Node", connection?.node ?? presence?.node],
          ["Address", address && code(address)],
          ["User", connection?.username || presence?.username || "Anonymous"],
          ["Protocol", protocol(connection?.protocol_version ?? presence?.protocol_version)],
          ["Keep-alive", keepAlive === 0 ? "Off" : keepAlive && duration(keepAlive * 1000)],
          ["From the client", traffic(connection?.received)],
          ["To the client", traffic(connection?.sent)],
          ["Messages in flight", connection?.in_flight],
          ["Last disconnect", previous && `${disconnectReason(previous.reason)}, ${time(previous.at)}`],
          [
            "Will",
            will
            && html`<div class="row">${code(will.topic)}${
              will.due_at && `due at ${time(will.due_at)}`
            }<${ViewMessageButton} message=${will} /></div>`,
          ],
          ["Epoch", presence?.epoch?.toString()],
        ])
      }
    <//>`;
}
