// A client's status, and the action that disconnects it.

import { query, request, segment } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { badge, Button } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/** @type {Field} */
export const DELETE_SESSION_FIELD = {
  name: "delete_session",
  label: "Also delete the session, with its subscriptions and queued messages",
  type: "checkbox",
};

/** @param {boolean | null} online null if the cluster cannot confirm the status */
export function statusBadge(online) {
  if (online === null) return badge("warn", "Unknown");
  return online ? badge("good", "Online") : badge("plain", "Offline");
}

/** @param {{ id: string }} props */
export function KickButton({ id }) {
  const confirm = () => showForm({
    title: `Kick ${id}?`,
    intro: "The connection closes. The client can connect again at once; add a block rule to prevent that.",
    fields: [DELETE_SESSION_FIELD],
    label: "Kick",
    danger: true,
    async submit({ delete_session }) {
      await request(`clients/${segment(id)}${query({ delete_session })}`, { method: "DELETE" });
      return `Kicked ${id}.`;
    },
  });
  return html`<${Button} needs="operator" kind="risky" aria-label="Kick ${id}" onClick=${confirm}>Kick<//>`;
}
