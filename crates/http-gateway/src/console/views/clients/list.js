// The client list. The server sorts by id, so "online first" pages through two lists, one after the other.

import { query, request } from "../../api/http.js";
import { usePages } from "../../api/paging.js";
import { useQuery } from "../../api/polling.js";
import { Filters } from "../../ui/form.js";
import { NONE, ago, disconnectReason, protocol } from "../../ui/format.js";
import { Card, Page, clientLink } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { KickButton, statusBadge } from "./status.js";

/**
 * A cursor is the `online` filter of the current list, a colon, and the server's cursor in that list.
 * @param {Values} params
 * @returns {import("../../api/paging.js").Fetcher<Api.Client>}
 */
function onlineFirst({ prefix, username, node, online }) {
  return async (position, limit, signal) => {
    const [state, ...cursor] = (position ?? (online || "true")).split(":");
    const page = await request(`clients${query({ prefix, username, node, online: state, limit, cursor: cursor.join(":") })}`, { signal });
    const offlineFollows = state === "true" && !online && !node;
    return { items: page.clients, next: page.cursor ? `${state}:${page.cursor}` : offlineFollows ? "false" : null };
  };
}

/** @param {Route} route */
export function Clients({ params }) {
  const pages = usePages(JSON.stringify(params), onlineFirst(params));
  const { data } = useQuery("nodes");
  /** @type {Field[]} */
  const filters = [
    { name: "prefix", label: "Client id starts with", placeholder: "Case-sensitive" },
    { name: "username", label: "User" },
    { name: "online", label: "Status", type: "select", narrow: true, options: [["", "All"], ["true", "Online"], ["false", "Offline"]] },
    { name: "node", label: "Node", type: "select", narrow: true, options: [["", "All"], ...(data?.nodes.map(({ name }) => name) ?? [])] },
  ];
  return html`
    <${Page} title="Clients" intro="Online clients come first. A client that was never accepted is listed under Denials.">
      <${Card}>
        <${Filters} fields=${filters} params=${params} />
        ${pagedTable(pages, {
          label: "Clients",
          empty: "No clients match.",
          key: (client) => `${client.online}:${client.client_id}`,
          columns: [
            ["Client id", (client) => clientLink(client.client_id)],
            ["Status", (client) => statusBadge(pages.error ? null : client.online)],
            ["Since", (client) => ago(client.since), "nowrap"],
            ["Node", (client) => client.node ?? NONE],
            ["User", (client) => client.username ?? NONE],
            ["Protocol", (client) => protocol(client.protocol_version), "nowrap"],
            ["Last disconnect", ({ last_disconnect: last }) => (last ? disconnectReason(last.reason) : NONE)],
            ["Actions", (client) => client.online && html`<${KickButton} id=${client.client_id} />`, "actions"],
          ],
        })}
      <//>
    <//>`;
}
