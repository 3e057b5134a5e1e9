// Searches the recorded messages.

import { changes, query, request } from "../../api/http.js";
import { usePages } from "../../api/paging.js";
import { ONCE, useQuery } from "../../api/polling.js";
import { href } from "../../router.js";
import { Filters } from "../../ui/form.js";
import { preciseTime } from "../../ui/format.js";
import { payloadPreview } from "../../ui/message.js";
import { Button, Card, clientLink, code, Empty, Page, whenLoaded } from "../../ui/parts.js";
import { html, useRef } from "../../ui/preact.js";
import { useStore } from "../../ui/store.js";
import { pagedTable } from "../../ui/table.js";
import { editResource } from "../integration/resource_form.js";

/** @type {Field[]} */
const FILTERS = [
  { name: "topic", label: "Topic filter", placeholder: "#" },
  { name: "client_id", label: "Publisher's client id" },
  { name: "where", label: "Condition", placeholder: "payload.temp > 30" },
  {
    name: "minutes",
    label: "Last",
    type: "select",
    narrow: true,
    options: [["5", "5 min"], ["", "1 hour"], ["1440", "24 hours"], ["43200", "30 days"]],
  },
];

/** @param {Route} route */
export function History({ params }) {
  const settings = useQuery("history");
  const setting = settings.last?.items[0];
  const { topic, client_id, where } = params;
  // All pages of one search use the same start time.
  const from = useRef(0);
  const recordsBeginAt = useRef(/** @type {number | null | undefined} */ (null));
  /** @type {Pages<Api.Record>} */
  const pages = usePages(
    JSON.stringify([params, useStore(changes), Boolean(setting)]),
    async (cursor, limit, signal) => {
      if (!setting) return { items: [], next: null };
      if (cursor === null) from.current = Date.now() - (Number(params.minutes) || 60) * 60_000;
      const page = await request(
        `messages${query({ topic, client_id, where, from: from.current, order: "desc", cursor, limit })}`,
        {
          signal,
        },
      );
      if (cursor === null) recordsBeginAt.current = page.records_begin_at;

      return { items: page.messages, next: page.next };
    },
    ONCE,
  );
  const configure = html`<${Button} needs="admin" onClick=${() => editResource("history", setting?.name)}>${
    setting ? "Settings" : "Turn on"
  }<//>`;
  const intro = settings.data && setting && `Newest first. Recorded topics: ${setting.filters?.join(", ") || "none"}`;
  return html`
    <${Page} title="Message history" intro=${intro} actions=${settings.data && configure}>
      <${Card}>
        ${
          whenLoaded(settings, () => (!setting
            ? html`<${Empty}>The history is off. Turn it on to record messages and connections.<//>`
            : html`
          <${Filters} fields=${FILTERS} params=${params} button="Search" />
          ${
            pages.data && recordsBeginAt.current
            && html`<p class="soft">The history begins at ${
              preciseTime(recordsBeginAt.current)
            }, within this time range.</p>`
          }
          ${
            pagedTable(pages, {
              label: "Messages",
              empty: "No recorded messages match.",
              columns: [
                ["Time", (message) => preciseTime(message.at), "nowrap"],
                ["Publisher", (message) => clientLink(message.client_id)],
                ["Topic", (message) => code(message.topic)],
                ["Payload", (message) => payloadPreview(message), "wide"],
                [
                  "Actions",
                  (message) => html`<a class="button" href=${href("history", message.id)}>Trace</a>`,
                  "actions",
                ],
              ],
            })
          }`))
        }
      <//>
    <//>`;
}
