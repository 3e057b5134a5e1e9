// The test client: subscribes and publishes through the management API.

import { query } from "../../api/http.js";
import { useLog, useStream } from "../../api/streams.js";
import { Fields, QOS_FIELD } from "../../ui/fields.js";
import { preciseTime } from "../../ui/format.js";
import { FORMATS, payloadPreview, ViewMessageButton } from "../../ui/message.js";
import { badge, Button, Card, code, Empty, Page, Segmented } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { logControls, streamStatus } from "../../ui/stream_status.js";
import { table } from "../../ui/table.js";
import { PublishForm } from "./publish_form.js";

/** Each subscription takes one of the browser's six connections to the node. */
const SUBSCRIPTIONS_MAX = 3;

/** @param {{ filter: string, qos: string, onMessage: (message: Api.MessageLine) => void, onRemove: () => void }} props */
function Subscription({ filter, qos, onMessage, onRemove }) {
  const status = useStream(`subscribe${query({ filter, qos })}`, onMessage);
  return html`
    <div class="row spread">
      <span class="row">${code(filter)}<span class="soft">QoS ${qos}</span>${streamStatus(status)}</span>
      <button aria-label="Unsubscribe from ${filter}" onClick=${onRemove}>Unsubscribe</button>
    </div>`;
}

/** @param {Route} route */
export function TestClient({ params }) {
  const [values, setValues] = useState(/** @type {Values} */ ({ filter: params.filter, qos: "1" }));
  const [subscriptions, setSubscriptions] = useState(/** @type {Values[]} */ ([]));
  const [format, setFormat] = useState("text");
  /** @type {Log<Api.MessageLine>} */
  const log = useLog();
  const without = (/** @type {string} */ filter) => subscriptions.filter((other) => other.filter !== filter);
  const subscribe = (/** @type {Event} */ event) => {
    event.preventDefault();
    setSubscriptions([...without(values.filter), values]);
  };
  const formats = html`<${Segmented} label="Show payloads as" options=${
    FORMATS.filter(([name]) => name !== "json")
  } value=${format} onChange=${setFormat} />`;
  return html`
    <${Page} title="Test client" intro="Publishes real messages, without a policy check. Subscriptions end when you leave the page.">
      <div class="columns">
        <${Card} title="Subscribe" id="subscribe">
          <form class="inline" onSubmit=${subscribe}>
            <${Fields} fields=${[
              { name: "filter", label: "Topic filter", required: true, placeholder: "sensors/#" },
              QOS_FIELD,
            ]} values=${values} onChange=${setValues} />
            <${Button} type="submit" kind="primary" needs="operator" disabled=${
              subscriptions.length >= SUBSCRIPTIONS_MAX
            }>Subscribe<//>
          </form>
          ${
            subscriptions.map((one) =>
              html`<${Subscription} key=${one.filter} ...${one} onMessage=${log.add} onRemove=${() =>
                setSubscriptions(without(one.filter))} />`
            )
          }
          ${subscriptions.length === 0 && html`<${Empty}>Subscribe to up to ${SUBSCRIPTIONS_MAX} filters.<//>`}
        <//>
        <${PublishForm} />
      </div>
      <${Card} title="Received" id="received" actions=${[logControls(log), formats]}>
        ${
          table(log.entries, {
            label: "Received messages",
            empty: "No messages yet.",
            key: (message) => message.serial,
            columns: [
              ["Time", (message) => preciseTime(message.at), "nowrap"],
              ["Topic", (message) => html`${code(message.topic)} ${message.retain && badge("plain", "Retained")}`],
              ["QoS", (message) => message.qos],
              ["Payload", (message) => payloadPreview(message, format), "wide"],
              ["Actions", (message) => html`<${ViewMessageButton} message=${message} />`, "actions"],
            ],
          })
        }
      <//>
    <//>`;
}
