// The test client: subscribes and publishes through the management API.

import { query } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useLog, useStream } from "../../api/streams.js";
import { Fields, QOS_FIELD } from "../../ui/fields.js";
import { useSubmit } from "../../ui/form.js";
import { preciseTime } from "../../ui/format.js";
import { FORMATS, payloadPreview, ViewMessageButton } from "../../ui/message.js";
import { badge, Button, Card, code, Empty, ErrorNotice, Page, Segmented } from "../../ui/parts.js";
import { html, useEffect, useRef, useState } from "../../ui/preact.js";
import { logControls, streamStatus } from "../../ui/stream_status.js";
import { table } from "../../ui/table.js";
import { PublishForm } from "./publish_form.js";

/** Each subscription takes one of the browser's six connections to the node. */
const SUBSCRIPTIONS_MAX = 3;

/** @type {Field[]} */
const FIELDS = [{ name: "filter", label: "Topic filter", required: true, placeholder: "sensors/#" }, QOS_FIELD];

/** @typedef {{ filter: string, qos: string, serial: number, hasEnded?: boolean }} Requested */

/** @param {Requested & { onMessage: (message: Api.MessageLine) => void, onEnd: () => void, onRemove: () => void }} props */
function Subscription({ filter, qos, onMessage, onEnd, onRemove }) {
  const status = useStream(`subscribe${query({ filter, qos })}`, onMessage);
  useEffect(() => {
    if (status.state === "ended" || status.state === "failed") onEnd();
  }, [status.state]);

  return html`
    <div class="row spread">
      <span class="row">${code(filter)}<span class="soft">QoS ${qos}</span>${streamStatus(status)}</span>
      <button aria-label="Unsubscribe from ${filter}" onClick=${onRemove}>Unsubscribe</button>
    </div>`;
}

/** @param {{ filter?: string, onMessage: (message: Api.MessageLine) => void }} props */
function Subscriptions({ filter, onMessage }) {
  const [values, setValues] = useState(/** @type {Values} */ ({ filter, qos: "1" }));
  const [subscriptions, setSubscriptions] = useState(/** @type {Requested[]} */ ([]));
  const lastSerial = useRef(0);

  // A new subscription replaces the one with its filter, and those that have ended.
  const form = useSubmit(async () => {
    const kept = subscriptions.filter((other) => other.filter !== values.filter && !other.hasEnded);
    if (kept.length >= SUBSCRIPTIONS_MAX) {
      throw new Error(`The limit is ${SUBSCRIPTIONS_MAX} subscriptions. Unsubscribe from one first.`);
    }

    setSubscriptions([...kept, { filter: values.filter, qos: values.qos, serial: ++lastSerial.current }]);
  });

  const rows = subscriptions.map((one) => {
    const end = () =>
      setSubscriptions((all) => all.map((other) => (other === one ? { ...one, hasEnded: true } : other)));
    const remove = () => setSubscriptions((all) => all.filter((other) => other !== one));
    return html`<${Subscription} key=${one.serial} ...${one} onMessage=${onMessage} onEnd=${end} onRemove=${remove} />`;
  });

  return html`
    <${Card} title="Subscribe" id="subscribe">
      <form class="inline" onSubmit=${form.submit}>
        <${Fields} fields=${FIELDS} values=${values} onChange=${setValues} />
        <${Button} type="submit" kind="primary">Subscribe<//>
      </form>
      <${ErrorNotice} error=${form.error} />
      ${rows.length > 0 ? rows : html`<${Empty}>Subscribe to up to ${SUBSCRIPTIONS_MAX} filters.<//>`}
    <//>`;
}

/** @param {Route} route */
export function TestClient({ params }) {
  const [format, setFormat] = useState("text");
  /** @type {Log<Api.MessageLine>} */
  const log = useLog();
  if (!can("operator")) {
    return html`<${Page} title="Test client" intro="Publishes real messages."><${PublishForm} /><//>`;
  }

  const formats = html`<${Segmented} label="Show payloads as" options=${
    FORMATS.filter(([name]) => name !== "json")
  } value=${format} onChange=${setFormat} />`;
  return html`
    <${Page} title="Test client" intro="Publishes real messages, without a policy check. Subscriptions end when you leave the page.">
      <div class="columns">
        <${Subscriptions} filter=${params.filter} onMessage=${log.add} />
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
