// One device, for a user who is limited to fleets: its status, fleets, alerts and calls.

import { segment } from "../../api/http.js";
import { FAST_MS, useQuery } from "../../api/polling.js";
import { mayCall } from "../../api/session.js";
import { ago, disconnectReason, protocol, time } from "../../ui/format.js";
import { Card, Empty, ErrorNotice, facts, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { CallForm } from "../clients/call_form.js";
import { statusBadge } from "../clients/status.js";
import { ClientFleets } from "./alerts.js";

const PARENT = ["fleets", "Fleets"];

/** @param {Route} route */
export function Device({ name: id }) {
  const loaded = useQuery(`clients/${segment(id)}`, FAST_MS);
  const fleets = useQuery(`clients/${segment(id)}/fleets`, FAST_MS);
  const { data, error } = loaded;
  if (fleets.error?.code === "unknown_client") {
    return html`<${Page} title=${id} parent=${PARENT}><${ErrorNotice} error=${fleets.error} /><//>`;
  }
  return html`
    <${Page} title=${id} parent=${PARENT} badge=${html`<span id="status" role="status">${
      data && statusBadge(error ? null : data.online)
    }</span>`}>
      <${Card} title="Connection" id="connection">
        ${
          error?.code === "unknown_client"
            ? html`<${Empty}>No accepted connection is recorded.<//>`
            : whenLoaded(loaded, (client) => facts([
              [
                client.online ? "Online since" : "Offline since",
                client.since && `${time(client.since)} (${ago(client.since)})`,
              ],
              ["User", client.username || "Anonymous"],
              ["Protocol", protocol(client.protocol_version)],
              [
                "Last disconnect",
                client.last_disconnect
                && `${disconnectReason(client.last_disconnect.reason)}, ${time(client.last_disconnect.at)}`,
              ],
            ]))
        }
      <//>
      <${ClientFleets} loaded=${fleets} />
      ${mayCall() && html`<${CallForm} key=${id} id=${id} />`}
    <//>`;
}
