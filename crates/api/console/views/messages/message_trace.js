// One recorded message, and what happened to it for each recipient.

import { query, segment } from "../../api/http.js";
import { ONCE, useQuery } from "../../api/polling.js";
import { Filters } from "../../ui/form.js";
import { NONE, preciseTime, words } from "../../ui/format.js";
import { messageDetails } from "../../ui/message.js";
import { badge, Card, clientLink, code, Notice, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

const RECIPIENTS_SHOWN_MAX = 200;
/** @type {Record<string, Tone>} */
const TONES = { acknowledged: "good", sent: "good", dropped: "bad", refused: "bad", not_sent: "warn" };

/** @param {Api.Recipient} recipient */
function reasonOf({ reason, reason_is_inferred }) {
  if (!reason) return NONE;
  return reason_is_inferred ? `${words(reason)} (inferred from the current session)` : words(reason);
}

/** @param {Route} route */
export function MessageTrace({ name: id, params }) {
  const loaded = useQuery(`messages/${segment(id)}/trace${query({ client_id: params.client_id })}`, ONCE);
  const message = loaded.last?.message;
  return html`
    <${Page} title="Message trace" parent=${["history", "Message history"]} intro=${code(id)}>
      <${Card} title="Recipients">
        <${Filters} fields=${[{
          name: "client_id",
          label: "Why did this client id not receive it?",
        }]} params=${params} button="Explain" />
        ${
          whenLoaded(loaded, ({ recipients, unanswered, incomplete, omits_waiting_sessions }) => html`
          ${unansweredNotice(unanswered)}
          ${
            incomplete.length > 0
            && html`<${Notice} tone="warn">Steps may be missing from ${incomplete.join(", ")}.<//>`
          }
          ${
            omits_waiting_sessions
            && html`<p class="soft">A session in which the message still waits is not listed. Enter its client id.</p>`
          }
          ${
            table(recipients.slice(0, RECIPIENTS_SHOWN_MAX), {
              label: "Recipients",
              empty: "No delivery is recorded.",
              columns: [
                ["Client id", (one) => clientLink(one.client_id)],
                ["Result", (one) => badge(TONES[one.result] ?? "plain", words(one.result))],
                ["Reason", (one) => reasonOf(one)],
                [
                  "Steps",
                  (one) =>
                    one.steps.map(({ at, event, node }) => html`<div>${preciseTime(at)} ${event} on ${node}</div>`),
                ],
              ],
            })
          }
          ${
            recipients.length > RECIPIENTS_SHOWN_MAX
            && html`<p class="soft">The first ${RECIPIENTS_SHOWN_MAX} of ${recipients.length} recipients. Enter a client id above to see another.</p>`
          }`)
        }
      <//>
      ${
        message && html`
        <${Card} title="Message">
          ${
            whenLoaded({ ...loaded, error: undefined }, () => messageDetails(message, [
              ["Published", preciseTime(message.at)],
              ["Publisher", clientLink(message.client_id)],
              ["User", message.username],
              ["Address", code(message.address)],
            ]))
          }
        <//>`
      }
    <//>`;
}
