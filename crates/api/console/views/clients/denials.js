// Denied connects, publishes, subscriptions and wills.

import { useList } from "../../api/paging.js";
import { Filters } from "../../ui/form.js";
import { NONE, number, time, words } from "../../ui/format.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { Card, clientLink, code, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable, table } from "../../ui/table.js";

const NO_DENIALS = "No recent rejections.";

/** @param {boolean} withClient */
function denialColumns(withClient) {
  /** @type {import("../../ui/table.js").Table<Api.Refusal>["columns"]} */
  const columns = [
    ["Last seen", ({ at }) => time(at), "nowrap"],
    ["Client id", ({ client_id }) => clientLink(client_id)],
    ["Action", ({ action }) => words(action ?? "connect"), "nowrap"],
    ["Reason", ({ why }) => why, "wide"],
    ["User", ({ username }) => username || NONE, "nowrap"],
    ["Address", ({ address }) => code(address), "nowrap"],
    ["Count", ({ times }) => number(times), "number"],
  ];
  return columns.filter(([title]) => withClient || title !== "Client id");
}

/** @type {(refusals: Api.Refusal[], withClient: boolean) => Html} */
export const denialTable = (refusals, withClient) =>
  table(refusals, { label: "Rejections", empty: NO_DENIALS, columns: denialColumns(withClient) });

/** @param {Route} route */
export function Denials({ params }) {
  const pages = useList("refusals", { field: "refusals", cursor: "cursor", params: { text: params.text } });
  const empty = params.text
    ? noMatch("No recent rejection matches.", { text: valuesOf("refusals", "refusals", "client_id") })
    : NO_DENIALS;

  return html`
    <${Page} title="Rejections" intro="What the nodes rejected recently, and why. Repeats are counted in one row.">
      <${Card}>
        <${Filters} fields=${[{
          name: "text",
          label: "Client id, user, address or topic contains",
        }]} params=${params} />
        ${pagedTable(pages, { label: "Rejections", empty, columns: denialColumns(true) })}
      <//>
    <//>`;
}
