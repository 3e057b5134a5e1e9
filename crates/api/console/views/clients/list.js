// The client list, with search, sorting and a bulk kick.

import { similarDeviceIds } from "../../api/devices.js";
import { query, request } from "../../api/http.js";
import { usePages } from "../../api/paging.js";
import { useQuery } from "../../api/polling.js";
import { SEARCH_MS, sortingOf } from "../../api/search.js";
import { Filters } from "../../ui/form.js";
import { ago, disconnectReason, NONE, protocol } from "../../ui/format.js";
import { noMatch } from "../../ui/no_match.js";
import { Card, clientLink, code, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { usernames } from "../access/users.js";
import { useBulkAction } from "./bulk.js";
import { NeverConnected } from "./never_connected.js";
import { KickButton, statusBadge } from "./status.js";

/** @type {Field} */
const CHANGED_FIELD = {
  name: "changed",
  label: "Status changed",
  type: "select",
  options: [
    ["", "At any time"],
    ["within-5", "In the last 5 min"],
    ["within-60", "In the last hour"],
    ["within-1440", "In the last day"],
    ["before-10", "Over 10 min ago"],
    ["before-60", "Over an hour ago"],
    ["before-1440", "Over a day ago"],
    ["between", "Between…"],
  ],
};

/** @type {Field[]} */
const RANGE_FIELDS = [
  { name: "from", label: "From", type: "datetime-local" },
  { name: "to", label: "To", type: "datetime-local" },
];

/** @type {(params: Values) => { since?: number, until?: number }} */
function timeRange({ changed = "", from, to }) {
  if (changed === "between") return { since: from && Date.parse(from), until: to && Date.parse(to) };
  const [side, minutes] = changed.split("-");
  return changed ? { [side === "within" ? "since" : "until"]: Date.now() - minutes * 60_000 } : {};
}

/** @type {(params: Values, sorting: Sorting) => import("../../api/paging.js").Fetcher<Api.FoundClient>} */
const fetchClients = (params, { sort, order }) => (after, limit, signal) => {
  const { text, address, prefix, username, node, online } = params;
  const { since, until } = timeRange(params);
  const criteria = { prefix, username, node, online, since, limit, text, address, until, sort, order, after };
  const search = request(`search/clients${query(criteria)}`, { signal });
  return search.then(({ clients, ...page }) => ({ items: clients, ...page }));
};

/** @param {Route} route */
export function Clients({ params }) {
  const sorting = sortingOf(params, "status", {
    "Client id": "client_id",
    Status: "status",
    Since: "since",
    User: "username",
    Address: "address",
  });
  const key = JSON.stringify(params);
  const fetchSlice = fetchClients(params, sorting);
  const pages = usePages(key, fetchSlice, SEARCH_MS);
  const { columns: selection, toolbar } = useBulkAction(key, pages, fetchSlice, "client");
  const nodes = useQuery("nodes").last?.nodes ?? [];
  /** @type {Field[]} */
  const filters = [
    { name: "text", label: "Id or user contains" },
    { name: "prefix", label: "Id starts with", placeholder: "Case-sensitive" },
    { name: "username", label: "User", narrow: true },
    { name: "address", label: "Address", placeholder: "10.1.0.0/16" },
    {
      name: "online",
      label: "Status",
      type: "select",
      narrow: true,
      options: [["", "All"], ["true", "Online"], ["false", "Offline"]],
    },
    {
      name: "node",
      label: "Node",
      type: "select",
      narrow: true,
      options: [["", "All"], ...nodes.map(({ name }) => name)],
    },
    CHANGED_FIELD,
    ...(params.changed === "between" ? RANGE_FIELDS : []),
  ];
  return html`
    <${Page} title="Clients" intro="A search by id also finds devices that never connected. A client that was never accepted is listed under Rejections.">
      <${Card}>
        <${Filters} fields=${filters} params=${params} />
        ${
          pagedTable(pages, {
            label: "Clients",
            noun: "client",
            empty: noMatch("No client that has connected matches.", {
              text: similarDeviceIds,
              prefix: similarDeviceIds,
              username: usernames,
            }),
            key: (client) => client.client_id,
            sorting,
            toolbar,
            columns: [
              ...selection,
              ["Client id", (client) => clientLink(client.client_id)],
              ["Status", (client) => statusBadge(pages.data ? client.online : null)],
              ["Since", (client) => ago(client.since), "nowrap"],
              ["Node", (client) => client.node ?? NONE],
              ["User", (client) => client.username ?? NONE],
              ["Address", (client) => code(client.address)],
              ["Protocol", (client) => protocol(client.protocol_version), "nowrap"],
              ["Last disconnect", ({ last_disconnect: last }) => (last ? disconnectReason(last.reason) : NONE)],
              ["Actions", (client) => client.online && html`<${KickButton} id=${client.client_id} />`, "actions"],
            ],
          })
        }
      <//>
      <${NeverConnected} params=${params} />
    <//>`;
}
