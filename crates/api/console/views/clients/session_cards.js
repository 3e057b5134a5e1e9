// The session of a client: its queue and its subscriptions.

import { query, request, segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useQueryIf } from "../../api/polling.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { QOS_FIELD } from "../../ui/fields.js";
import { bytes, duration, NONE, number } from "../../ui/format.js";
import { payloadPreview, ViewMessageButton } from "../../ui/message.js";
import { badge, Button, Card, code, facts, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { CutList, table } from "../../ui/table.js";
import { DeleteSessionButton, expiry } from "./sessions.js";

/** The node returns no more than this, and has no cursor. */
const QUEUED_MESSAGES_MAX = 100;

/** @param {Api.ClientDetails} details */
export function sessionCard({ client_id, session, queue }) {
  if (!session) return null;
  return html`
    <${Card} title="Session and queue" id="queue" actions=${html`<${DeleteSessionButton} id=${client_id} />`}>
      ${
        facts([
          ["Queued", `${number(session.queued_messages)} (${bytes(session.queued_bytes)})`],
          ["Dropped", number(session.dropped_messages)],
          [
            "Expires",
            session.connected && session.expiry_s < 2 ** 32 - 1
              ? `${duration(session.expiry_s * 1000)} after a disconnect`
              : expiry(session),
          ],
        ])
      }
      ${queue && queue.messages.length > 0 && html`<${Queue} id=${client_id} first=${queue} />`}
    <//>`;
}

/** @param {{ id: string, first: Api.Queue }} props */
function Queue({ id, first }) {
  const [showsMore, setShowsMore] = useState(false);
  const more = useQueryIf(showsMore, `sessions/${segment(id)}/messages${query({ limit: QUEUED_MESSAGES_MAX })}`);

  const content = (/** @type {Api.Queue} */ { messages, total }) => {
    const rows = table(messages, {
      label: "Queued messages",
      empty: "The queue is empty.",
      columns: [
        ["Topic", (message) => code(message.topic)],
        ["Payload", (message) => payloadPreview(message)],
        ["Actions", (message) => html`<${ViewMessageButton} message=${message} />`, "actions"],
      ],
    });
    const showMore = !showsMore && can("viewer") && (() => setShowsMore(true));

    return html`
      <div class="scroll">${rows}</div>
      ${
        total > messages.length
        && html`<${CutList} onContinue=${showMore}>The oldest ${messages.length} of ${number(total)} messages.<//>`
      }`;
  };
  return showsMore ? whenLoaded(more, content) : content(first);
}

const subscriptionsPath = (/** @type {string} */ id) => /** @type {const} */ (`clients/${segment(id)}/subscriptions`);

/** @param {Api.ClientDetails} details */
export function addSubscriptionButton({ client_id, session, connection }) {
  if (!session && !connection) return null;
  const path = subscriptionsPath(client_id);
  const add = () => showForm({
    title: "Add a subscription",
    intro: "The client's own permissions and limits apply. It receives the matching retained messages.",
    fields: [{ name: "filter", label: "Topic filter", required: true }, QOS_FIELD, {
      name: "where",
      label: "Condition",
      placeholder: "payload.temp > 30",
    }],
    initial: { qos: "1" },
    async submit({ filter, qos, where }) {
      await request(path, { method: "POST", body: { filter, qos: Number(qos), where: where || undefined } });
      return `Subscribed to ${filter}.`;
    },
  });
  return html`<${Button} needs="operator" onClick=${add}>Add subscription<//>`;
}

/** @param {Api.ClientDetails} details */
export function subscriptionsCard(details) {
  const { client_id, subscriptions } = details;
  if (subscriptions.length === 0) return null;
  const path = subscriptionsPath(client_id);
  return html`
    <${Card} title="Subscriptions" id="subscriptions" actions=${addSubscriptionButton(details)}>
      ${
        table(subscriptions, {
          label: "Subscriptions",
          empty: "",
          key: ({ filter }) => filter,
          columns: [
            ["Topic filter", ({ filter }) => code(filter)],
            ["QoS", ({ qos }) => qos],
            [
              "State",
              ({ suspended }) => (suspended ? html`${badge("bad", "Suspended")}<div>${suspended}</div>` : "Active"),
            ],
            ["Condition", ({ where }) => code(where)],
            [
              "Options",
              (one) =>
                [one.no_local && "No local", one.retain_as_published && "Retain as published"].filter(Boolean).join(
                  ", ",
                ) || NONE,
            ],
            ["Actions", ({ filter }) => html`
            <${DeleteButton} needs="operator" path="${path}/${
              segment(filter)
            }" what="subscription ${filter}" effect="The client is not notified." />`, "actions"],
          ],
        })
      }
    <//>`;
}
