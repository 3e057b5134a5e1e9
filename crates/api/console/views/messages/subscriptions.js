// The cluster's subscriptions, by topic filter and by shared group.

import { useList } from "../../api/paging.js";
import { href } from "../../router.js";
import { Filters } from "../../ui/form.js";
import { number } from "../../ui/format.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { badge, Card, clientLink, code, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { RoutingCard } from "./routing.js";

const MEMBERS_SHOWN_MAX = 20;

export const topicFilters = valuesOf("topics", "topics", "filter");

/** @param {Route} route */
export function Topics({ params }) {
  const pages = useList("topics", { field: "topics", params: { prefix: params.prefix } });
  return html`
    <${Page} title="Topics" intro="Topic filters with at least one subscription. Choose one to see its subscribers.">
      <${RoutingCard} />
      <${Card}>
        <${Filters} fields=${[{ name: "prefix", label: "Topic filter starts with" }]} params=${params} />
        ${
          pagedTable(pages, {
            label: "Topics",
            empty: noMatch("No subscriptions match.", { prefix: topicFilters }),
            columns: [
              [
                "Topic filter",
                (topic) =>
                  html`<a class="id" href=${href("subscriptions", "", { filter: topic.filter })}>${topic.filter}</a> ${
                    topic.condition_id && badge("plain", "With condition")
                  }`,
                "wide",
              ],
              ["Nodes", (topic) => topic.nodes.join(", ")],
              ["Subscriptions", (topic) => number(topic.subscriptions), "number"],
            ],
          })
        }
      <//>
    <//>`;
}

/** @param {Api.SharedGroup} group */
function members({ group, filter, members: all, more_members }) {
  return html`
    ${
      all.slice(0, MEMBERS_SHOWN_MAX).map(({ client_id, node, connected, lag }) => html`
      <div>${clientLink(client_id)} <span class="soft">${connected ? `on ${node}` : "offline"}, lag ${
        number(lag)
      }</span></div>`)
    }
    ${
      (more_members || all.length > MEMBERS_SHOWN_MAX)
      && html`<a href=${href("subscriptions", "", { filter: `$share/${group}/${filter}` })}>All members</a>`
    }`;
}

/** @param {Route} route */
export function SharedGroups({ params }) {
  const pages = useList("shared-groups", { field: "shared_groups", params: { prefix: params.prefix } });
  return html`
    <${Page} title="Shared groups" intro="Each message goes to one member of a group. Lag counts the messages that wait.">
      <${Card}>
        <${Filters} fields=${[{ name: "prefix", label: "Group starts with" }]} params=${params} />
        ${
          pagedTable(pages, {
            label: "Shared groups",
            empty: noMatch("No shared subscriptions match.", {
              prefix: valuesOf("shared-groups", "shared_groups", "group"),
            }),
            columns: [
              ["Group", (one) => one.group],
              ["Topic filter", (one) => code(one.filter)],
              ["Members", members],
              ["Lag", (one) => number(one.lag), "number"],
            ],
          })
        }
      <//>
    <//>`;
}
