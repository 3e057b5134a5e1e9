// Finds, shows and clears retained messages.

import { segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { ONCE } from "../../api/polling.js";
import { DeleteButton } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { ViewMessageButton, payloadPreview } from "../../ui/message.js";
import { Card, Page, code } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";

/** @param {Route} route */
export function Retained({ params }) {
  const pages = useList("retained", { field: "retained", cursor: "cursor", params: { filter: params.filter, prefix: params.prefix }, intervalMs: ONCE });
  const filters = [{ name: "filter", label: "Topic filter", placeholder: "#" }, { name: "prefix", label: "Topic starts with" }];
  return html`
    <${Page} title="Retained messages" intro="New subscribers receive the retained message of each matching topic.">
      <${Card}>
        <${Filters} fields=${filters} params=${params} button="Search" />
        ${pagedTable(pages, {
          label: "Retained messages",
          empty: "No retained messages match.",
          key: (message) => message.topic,
          columns: [
            ["Topic", (message) => code(message.topic)],
            ["QoS", (message) => message.qos],
            ["Payload", (message) => payloadPreview(message), "wide"],
            ["Actions", (message) => html`
              <${ViewMessageButton} message=${message} />
              <${DeleteButton} needs="operator" label="Clear" done="Cleared" path="retained/${segment(message.topic)}"
                what="the retained message on ${message.topic}" effect="New subscribers no longer receive it. This cannot be undone." />`, "actions"],
          ],
        })}
      <//>
    <//>`;
}
