// Finds, shows and clears retained messages.

import { query, request, segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { useQuery } from "../../api/polling.js";
import { SEARCH_MS } from "../../api/search.js";
import { href } from "../../router.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { plural, time } from "../../ui/format.js";
import { payloadPreview, ViewMessageButton } from "../../ui/message.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { Button, Card, clientLink, code, Page } from "../../ui/parts.js";
import { html, useEffect } from "../../ui/preact.js";
import { Store, useStore } from "../../ui/store.js";
import { pagedTable } from "../../ui/table.js";

const topics = valuesOf("retained", "retained", "topic");

/** @param {{ filter: string, prefix?: string }} selection */
async function clearAll(selection) {
  const { total } = await request(`retained${query({ ...selection, limit: 1, count: true })}`);
  const prefix = selection.prefix && html` and start with ${code(selection.prefix)}`;
  const progress = new Store(0);
  const controller = new AbortController();
  showForm({
    title: `Clear ${typeof total === "number" ? plural(total, "retained message") : "all matching retained messages"}?`,
    intro: html`This clears all topics that match ${
      code(selection.filter)
    }${prefix}, on every page. It cannot be undone.`,
    label: "Clear all",
    danger: true,
    footer: () => html`<${ClearProgress} progress=${progress} controller=${controller} />`,
    async submit() {
      /** @type {Api.RetainedCleared} */
      let step = { deleted: 0, cursor: null };
      do {
        step = await request(`retained${query({ ...selection, cursor: step.cursor })}`, { method: "DELETE" });
        progress.set(progress.value + step.deleted);
      } while (step.cursor && !controller.signal.aborted);
      return `Cleared ${plural(progress.value, "retained message")}${
        step.cursor ? ", and stopped before the rest" : ""
      }.`;
    },
  });
}

/**
 * Closing the dialog stops the clearing after the current request.
 * @param {{ progress: Store<number>, controller: AbortController }} props
 */
function ClearProgress({ progress, controller }) {
  const cleared = useStore(progress);
  useEffect(() => () => controller.abort(), []);
  return html`<p role="status">${cleared > 0 && `Cleared ${plural(cleared, "message")} so far.`}</p>`;
}

/**
 * In MQTT, a filter that starts with a wildcard matches no topic that starts with `$`.
 * @param {{ filter: string }} props
 */
function DollarTopics({ filter }) {
  const selection = { filter, prefix: "$" };
  const counted = useQuery(`retained${query({ ...selection, limit: 1, count: true })}`, SEARCH_MS).data;
  if (!counted?.retained.length) return null;

  const amount = typeof counted.total === "number" ? plural(counted.total, "more topic") : "more topics";
  return html`<p><a href=${href("retained", "", selection)}>Show ${amount} under ${code("$")}</a></p>`;
}

/** @param {Route} route */
export function Retained({ params }) {
  const selection = { filter: params.filter || "#", prefix: params.prefix };
  const pages = useList("retained", { field: "retained", cursor: "cursor", params: selection, intervalMs: SEARCH_MS });
  // A separate request, so that counting neither delays the list nor repeats for each page.
  const total = useQuery(`retained${query({ ...selection, limit: 1, count: true })}`, SEARCH_MS).data?.total;
  const clear = html`<${Button} needs="operator" kind="risky" disabled=${!pages.data || total === 0} onClick=${() =>
    clearAll(selection)}>Clear all<//>`;
  const filters = [
    { name: "filter", label: "Topic filter", placeholder: "#" },
    { name: "prefix", label: "Topic starts with" },
  ];
  return html`
    <${Page} title="Retained messages" intro="New subscribers receive the retained message of each matching topic.">
      <${Card} id="retained" title=${
        typeof total === "number" ? plural(total, "message") : "Messages"
      } actions=${clear}>
        <${Filters} fields=${filters} params=${params} button="Search" />
        ${/^[#+]/.test(selection.filter) && !selection.prefix && html`<${DollarTopics} filter=${selection.filter} />`}
        ${
          pagedTable(pages, {
            label: "Retained messages",
            empty: noMatch("No retained messages match.", { filter: topics, prefix: topics }),
            key: (message) => message.topic,
            columns: [
              ["Topic", (message) => code(message.topic)],
              ["QoS", (message) => message.qos],
              ["Stored", (message) => time(message.stored_at), "nowrap"],
              ["Publisher", (message) => clientLink(message.client_id)],
              ["Payload", (message) => payloadPreview(message), "wide"],
              [
                "Actions",
                (message) => html`
              <${ViewMessageButton} message=${message} />
              <${DeleteButton} needs="operator" label="Clear" done="Cleared" path="retained/${segment(message.topic)}"
                what="the retained message on ${message.topic}" effect="New subscribers no longer receive it. This cannot be undone." />`,
                "actions",
              ],
            ],
          })
        }
      <//>
    <//>`;
}
