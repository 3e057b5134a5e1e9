// Denied connects, publishes, subscriptions and wills.

import { query } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { Filters } from "../../ui/form.js";
import { NONE, number, time, words } from "../../ui/format.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { Card, clientLink, code, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { CutList, table } from "../../ui/table.js";

const FIRST_DENIALS = 200;
/** The node returns no more than this, and has no cursor. */
const DENIALS_MAX = 1000;

/**
 * @param {Api.Refusal[]} refusals
 * @param {boolean} withClient
 */
export function denialTable(refusals, withClient, empty = /** @type {Html} */ ("No recent rejections.")) {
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
  return table(refusals, {
    label: "Rejections",
    empty,
    columns: columns.filter(([title]) => withClient || title !== "Client id"),
  });
}

/** @param {Route} route */
export function Denials({ params }) {
  const [limit, setLimit] = useState(FIRST_DENIALS);
  const loaded = useQuery(`refusals${query({ text: params.text, limit })}`);
  const empty = params.text
    && noMatch("No recent rejection matches.", { text: valuesOf("refusals", "refusals", "client_id") });
  const showMore = limit < DENIALS_MAX && (() => setLimit(DENIALS_MAX));

  return html`
    <${Page} title="Rejections" intro="What the nodes rejected recently, and why. Repeats are counted in one row.">
      <${Card}>
        <${Filters} fields=${[{
          name: "text",
          label: "Client id, user, address or topic contains",
        }]} params=${params} />
        ${
          whenLoaded(loaded, ({ refusals, unanswered }) => html`
          ${unansweredNotice(unanswered)}${denialTable(refusals, true, empty || undefined)}
          ${
            refusals.length === limit
            && html`<${CutList} onContinue=${showMore}>These are the newest ${
              number(limit)
            }. A search also finds older ones.<//>`
          }`)
        }
      <//>
    <//>`;
}
