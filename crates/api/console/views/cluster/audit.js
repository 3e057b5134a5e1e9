// The audit log.

import { useList } from "../../api/paging.js";
import { NONE, time, words } from "../../ui/format.js";
import { Card, Page, code } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";

export function Audit() {
  return html`
    <${Page} title="Audit log" intro="The last 1000 changes, newest first.">
      <${Card}>
        ${pagedTable(useList("audit", { field: "audit", cursor: "before" }), {
          label: "Audit log",
          empty: "No changes are recorded.",
          key: (record) => record.number,
          columns: [
            ["Time", ({ at }) => time(at), "nowrap"],
            ["User", ({ by }) => by],
            ["Action", ({ action }) => words(action), "nowrap"],
            ["Object", ({ object }) => code(object)],
            ["Detail", ({ detail }) => detail || NONE, "wide"],
            ["From", ({ source, node }) => `${source} via ${node}`, "nowrap"],
          ],
        })}
      <//>
    <//>`;
}
