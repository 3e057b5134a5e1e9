// The audit log.

import { useList } from "../../api/paging.js";
import { Filters } from "../../ui/form.js";
import { NONE, time, words } from "../../ui/format.js";
import { Card, code, Notice, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";

/** @type {Field[]} */
const FILTERS = [
  { name: "by", label: "User is" },
  { name: "action", label: "Actions", placeholder: "Put user, Delete user" },
  { name: "object", label: "Object contains" },
  { name: "since", label: "Since", type: "datetime-local" },
  { name: "until", label: "Until", type: "datetime-local" },
  { name: "after", label: "After number", type: "number", min: 0 },
];

/** Converts actions as the table shows them to their names in the API. */
const actionNames = (/** @type {string} */ text) => text.toLowerCase().replace(/\b +\b/g, "_").trim();

/** @param {Route} route */
export function Audit({ params }) {
  const { by, action = "", object, since, until, after = "" } = params;
  const filters = {
    by,
    action: actionNames(action),
    object,
    since: since && Date.parse(since),
    until: until && Date.parse(until),
    after,
  };
  const [cursor, first] = after === "" ? ["before", "newest"] : ["after", "oldest"];
  const pages = useList("audit", { field: "audit", cursor, params: filters });
  return html`
    <${Page} title="Audit log" intro=${`The last 1000 changes, ${first} first. Every node also writes them to its log.`}>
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
            empty: Object.values(filters).some(Boolean) ? "No records match." : "No changes are recorded.",
            key: (record) => record.number,
            columns: [
              ["Number", ({ number }) => number, "nowrap"],
              ["Time", ({ at }) => time(at), "nowrap"],
              ["User", ({ by }) => by],
              ["Action", ({ action }) => words(action), "nowrap"],
              ["Object", ({ object }) => code(object)],
              ["Detail", ({ detail }) => detail || NONE, "wide"],
              ["From", ({ source, node }) => `${source} via ${node}`, "nowrap"],
            ],
          })
        }
      <//>
    <//>`;
}
