// The list of persistent sessions.

import { segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { DeleteButton } from "../../ui/dialog.js";
import { NONE, bytes, duration, number } from "../../ui/format.js";
import { Card, Page, clientLink } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { statusBadge } from "./status.js";

/** @param {Api.Session} session */
export const expiry = ({ expires_in_ms, expiry_s }) =>
  typeof expires_in_ms === "number" ? `In ${duration(expires_in_ms)}` : expiry_s === 2 ** 32 - 1 ? "Never" : NONE;

/** @param {{ id: string }} props */
export const DeleteSessionButton = ({ id }) => html`
  <${DeleteButton} needs="operator" path="sessions/${segment(id)}" what="the session of ${id}"
    effect="Its subscriptions and queued messages are deleted permanently, and its connection closes." />`;

export function Sessions() {
  const pages = useList("sessions", { field: "sessions" });
  return html`
    <${Page} title="Sessions" intro="Persistent sessions keep subscriptions and queue messages while their client is offline.">
      <${Card}>
        ${pagedTable(pages, {
          label: "Sessions",
          empty: "No persistent sessions.",
          key: (session) => session.client_id,
          columns: [
            ["Client id", (session) => clientLink(session.client_id)],
            ["Status", (session) => statusBadge(pages.error ? null : session.connected)],
            ["User", (session) => session.username || NONE],
            ["Subscriptions", (session) => number(session.subscriptions), "number"],
            ["Queued", (session) => `${number(session.queued_messages)} (${bytes(session.queued_bytes)})`, "number"],
            ["Dropped", (session) => number(session.dropped_messages), "number"],
            ["Expires", expiry, "nowrap"],
            ["Actions", (session) => html`<${DeleteSessionButton} id=${session.client_id} />`, "actions"],
          ],
        })}
      <//>
    <//>`;
}
