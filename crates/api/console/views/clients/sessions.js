// The list of persistent sessions.

import { query, request, segment } from "../../api/http.js";
import { usePages } from "../../api/paging.js";
import { SEARCH_MS, sortingOf } from "../../api/search.js";
import { DeleteButton } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { bytes, duration, NONE, number } from "../../ui/format.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { Button, Card, clientLink, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { useBulkAction } from "./bulk.js";
import { showSessionRemoval } from "./session_removal.js";
import { statusBadge } from "./status.js";

/** @param {Api.Session} session */
export const expiry = ({ expires_in_ms, expiry_s }) =>
  typeof expires_in_ms === "number" ? `In ${duration(expires_in_ms)}` : expiry_s === 2 ** 32 - 1 ? "Never" : NONE;

/** @param {{ id: string }} props */
export const DeleteSessionButton = ({ id }) => html`
  <${DeleteButton} needs="operator" path="sessions/${segment(id)}" what="the session of ${id}"
    effect="Its subscriptions and queued messages are deleted permanently, and its connection closes." />`;

/** @type {Field[]} */
const FILTERS = [
  { name: "text", label: "Client id or user contains" },
  {
    name: "connected",
    label: "Status",
    type: "select",
    narrow: true,
    options: [["", "All"], ["true", "Online"], ["false", "Offline"]],
  },
];

const SORT_KEYS = {
  "Client id": "client_id",
  Subscriptions: "subscriptions",
  Queued: "queued_messages",
  "Queue size": "queued_bytes",
  Dropped: "dropped_messages",
  Expires: "expires",
};

/** @type {(page: Api.FoundSessions) => Slice<Api.Session>} */
const toSlice = ({ sessions, ...page }) => ({ items: sessions, ...page });

/** @type {(params: Values) => import("../../api/paging.js").Fetcher<Api.Session>} */
const fetchSessions = ({ text, connected, sort, order }) => (after, limit, signal) =>
  request(`search/sessions${query({ text, connected, sort, order, after, limit })}`, { signal }).then(toSlice);

/** @param {Route} route */
export function Sessions({ params }) {
  const key = JSON.stringify(params);
  const fetchSlice = fetchSessions(params);
  const pages = usePages(key, fetchSlice, SEARCH_MS);
  const { columns: selection, toolbar } = useBulkAction(key, pages, fetchSlice, "session");
  const actions =
    html`<${Button} needs="operator" kind="risky" onClick=${showSessionRemoval}>Delete offline sessions<//>`;
  return html`
    <${Page} title="Sessions" actions=${actions} intro="Persistent sessions keep subscriptions and queue messages while their client is offline.">
      <${Card}>
        <${Filters} fields=${FILTERS} params=${params} />
        ${
          pagedTable(pages, {
            label: "Sessions",
            noun: "session",
            empty: noMatch("No persistent sessions match.", { text: valuesOf("sessions", "sessions", "client_id") }),
            key: (session) => session.client_id,
            sorting: sortingOf(params, "client_id", SORT_KEYS),
            toolbar,
            columns: [
              ...selection,
              ["Client id", (session) => clientLink(session.client_id)],
              ["Status", (session) => statusBadge(pages.data ? session.connected : null)],
              ["User", (session) => session.username || NONE],
              ["Subscriptions", (session) => number(session.subscriptions), "number"],
              ["Queued", (session) => number(session.queued_messages), "number"],
              ["Queue size", (session) => bytes(session.queued_bytes), "number"],
              ["Dropped", (session) => number(session.dropped_messages), "number"],
              ["Expires", expiry, "nowrap"],
              ["Actions", (session) => html`<${DeleteSessionButton} id=${session.client_id} />`, "actions"],
            ],
          })
        }
      <//>
    <//>`;
}
