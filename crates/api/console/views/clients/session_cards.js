// The session of a client: its queue and its subscriptions.

import { request, segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { can } from "../../api/permissions.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { QOS_FIELD } from "../../ui/fields.js";
import { bytes, duration, NONE, number } from "../../ui/format.js";
import { payloadPreview, ViewMessageButton } from "../../ui/message.js";
import { badge, Button, Card, code, facts } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { CutList, pagedTable, table } from "../../ui/table.js";
import { DeleteSessionButton, expiry } from "./sessions.js";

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

/** @type {import("../../ui/table.js").Table<Api.QueuedMessage>} */
const QUEUE_TABLE = {
  label: "Queued messages",
  empty: "The queue is empty.",
  columns: [
    ["Topic", (message) => code(message.topic)],
    ["Payload", (message) => payloadPreview(message)],
    ["Actions", (message) => html`<${ViewMessageButton} message=${message} />`, "actions"],
  ],
};

/** @param {{ id: string }} props */
function WholeQueue({ id }) {
  const pages = useList(`sessions/${segment(id)}/messages`, { field: "messages", cursor: "cursor" });
  return pagedTable(pages, { ...QUEUE_TABLE, noun: "message" });
}

/** @param {{ id: string, first: Api.Queue }} props */
function Queue({ id, first: { messages, total } }) {
  const [showsAll, setShowsAll] = useState(false);
  if (showsAll) return html`<${WholeQueue} id=${id} />`;

  const showAll = can("viewer") && (() => setShowsAll(true));
  return html`
    <div class="scroll">${table(messages, QUEUE_TABLE)}</div>
    ${
      total > messages.length
      && html`<${CutList} onContinue=${showAll}>The oldest ${messages.length} of ${number(total)} messages.<//>`
    }`;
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
