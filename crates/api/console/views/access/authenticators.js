// The authenticators of all nodes, with their health and their decisions.

import { useQuery } from "../../api/polling.js";
import { duration, number, words } from "../../ui/format.js";
import { badge, Card, code, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { settingsLink } from "../cluster/settings.js";

/** @param {Api.Authenticator} authenticator */
function health({ state, keys_age_s, last_error }) {
  return html`
    ${
      badge(
        state === "ready" ? "good" : state === "failing" ? "bad" : "warn",
        state === "waiting" ? "Waiting for keys" : words(state),
      )
    }
    ${last_error && html`<div>${last_error.detail} (${duration(last_error.age_s * 1000)} ago)</div>`}
    ${typeof keys_age_s === "number" && html`<div class="soft">Keys fetched ${duration(keys_age_s * 1000)} ago</div>`}`;
}

/** @param {Api.NodeStatus[]} nodes */
function inOrder(nodes) {
  const rows = nodes.flatMap(({ node, authenticators }) =>
    authenticators.map((one, index) => ({ node, position: index + 1, ...one }))
  );
  return rows.sort((one, other) => one.position - other.position);
}

export function Authenticators() {
  return html`
    <${Page} title="Authenticators" intro="A login is tried in this order until an authenticator decides. Counts begin at a node's start." actions=${
      settingsLink("auth.")
    }>
      <${Card}>
        ${
          whenLoaded(
            useQuery("node-status"),
            ({ nodes, unanswered }) => [
              unansweredNotice(unanswered),
              table(inOrder(nodes), {
                label: "Authenticators",
                empty: "No authenticator is configured.",
                columns: [
                  ["Order", ({ position }) => position],
                  ["Authenticator", ({ name }) => code(name), "nowrap"],
                  ["Method", ({ kind }) => words(kind), "nowrap"],
                  ["Node", ({ node }) => node],
                  ["State", health],
                  ["Accepted", ({ accepted }) => number(accepted), "number"],
                  ["Rejected", ({ refused }) => number(refused), "number"],
                  ["Passed on", ({ ignored }) => number(ignored), "number"],
                  ["Unavailable", ({ unavailable }) => number(unavailable), "number"],
                ],
              }),
            ],
          )
        }
      <//>
    <//>`;
}
