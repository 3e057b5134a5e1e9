// The audit log.

import { query, request } from "../../api/http.js";
import { usePages } from "../../api/paging.js";
import { contains } from "../../api/search.js";
import { Filters } from "../../ui/form.js";
import { NONE, time, words } from "../../ui/format.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { Card, code, Notice, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";

/** The cluster keeps this many records, and one request can return them all. */
const RECORDS_MAX = 1000;

/** @type {Field[]} */
const FILTERS = [
  { name: "text", label: "Contains" },
  { name: "by", label: "User is" },
  { name: "action", label: "Actions", placeholder: "Put user, Delete user" },
  { name: "object", label: "Object contains" },
  { name: "since", label: "Since", type: "datetime-local" },
  { name: "until", label: "Until", type: "datetime-local" },
  { name: "after", label: "After number", type: "number", min: 0 },
];

/** Converts actions as the table shows them to their names in the API. */
const actionNames = (/** @type {string} */ text) => text.toLowerCase().replace(/\b +\b/g, "_").trim();

/** @type {(record: Api.AuditRecord) => string} */
const origin = ({ source, node }) => `${source} via ${node}`;

/** @type {(record: Api.AuditRecord) => string[]} */
const shownTexts = (record) => [record.by, words(record.action), record.object, record.detail, origin(record)];

/**
 * The node filters only some columns, and the name of a token or a certificate is in the detail.
 * @type {(filters: Params, cursorName: string, text: string) => import("../../api/paging.js").Fetcher<Api.AuditRecord>}
 */
const fetchRecords = (filters, cursorName, text) => async (cursor, limit, signal) => {
  const search = { ...filters, [cursorName]: cursor ?? filters[cursorName], limit: text ? RECORDS_MAX : limit };
  const { audit, next, incomplete } = await request(`audit${query(search)}`, { signal });

  const matches = audit.filter((record) => shownTexts(record).some((shown) => contains(shown, text)));
  const items = matches.slice(0, limit);
  return { items, incomplete, next: (matches.length > limit ? items[limit - 1].number : next)?.toString() };
};

/** @param {Route} route */
export function Audit({ params }) {
  const { text = "", by, action = "", object, since, until, after = "" } = params;
  const filters = {
    by,
    action: actionNames(action),
    object,
    since: since && Date.parse(since),
    until: until && Date.parse(until),
    after,
  };
  const [cursor, first] = after === "" ? ["before", "newest"] : ["after", "oldest"];
  const pages = usePages(JSON.stringify([filters, text]), fetchRecords(filters, cursor, text));

  const objects = valuesOf("audit", "audit", "object");
  const empty = text || Object.values(filters).some(Boolean)
    ? noMatch("No records match.", { text: objects, object: objects, by: valuesOf("audit", "audit", "by") })
    : "No changes are recorded.";

  return html`
    <${Page} title="Audit log" intro=${`The last ${RECORDS_MAX} changes, ${first} first. Every node also writes them to its log.`}>
      <${Card}>
        <${Filters} fields=${FILTERS} params=${params} button="Search" />
        ${
          pages.last?.incomplete && html`
          <${Notice} tone="warn">The cluster has dropped older records that may match. Search the nodes' logs for ${
            code("rollcall::audit")
          }.<//>`
        }
        ${
          pagedTable(pages, {
            label: "Audit log",
            empty,
            key: (record) => record.number,
            columns: [
              ["Number", ({ number }) => number, "nowrap"],
              ["Time", ({ at }) => time(at), "nowrap"],
              ["User", ({ by }) => by],
              ["Action", ({ action }) => words(action), "nowrap"],
              ["Object", ({ object }) => code(object)],
              ["Detail", ({ detail }) => detail || NONE, "wide"],
              ["From", origin, "nowrap"],
            ],
          })
        }
      <//>
    <//>`;
}
