// Denied connects, publishes, subscriptions and wills.

import { query } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { Filters } from "../../ui/form.js";
import { NONE, number, time, words } from "../../ui/format.js";
import { Card, clientLink, code, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

const DENIALS_MAX = 200;

/**
 * @param {Api.Refusal[]} refusals
 * @param {boolean} withClient
 */
export function denialTable(refusals, withClient) {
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
    empty: "No recent rejections.",
    columns: columns.filter(([title]) => withClient || title !== "Client id"),
  });
}

/** @param {Route} route */
export function Denials({ params }) {
  const loaded = useQuery(`refusals${query({ text: params.text, limit: DENIALS_MAX })}`);
  return html`
    <${Page} title="Rejections" intro="What the nodes rejected recently, and why. Repeats are counted in one row.">
      <${Card}>
        <${Filters} fields=${[{
          name: "text",
          label: "Client id, user, address or topic contains",
        }]} params=${params} />
        ${
          whenLoaded(loaded, ({ refusals, unanswered }) => html`
          ${unansweredNotice(unanswered)}${denialTable(refusals, true)}
          ${
            refusals.length === DENIALS_MAX
            && html`<p class="soft">These are the newest ${DENIALS_MAX}. Search to find older ones.</p>`
          }`)
        }
      <//>
    <//>`;
}
