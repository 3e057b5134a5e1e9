// Shows MQTT messages. Payloads are rendered as text only, and no format hides or changes a byte.

import { fromBase64, indentJson, isJson, payloadBytes, toBase64, toHex, toText } from "./bytes.js";
import { showDetails } from "./dialog.js";
import { save } from "./download.js";
import { bytes, duration, number } from "./format.js";
import { code, facts, Segmented } from "./parts.js";
import { html, useState } from "./preact.js";

/** @type {[string, string][]} */
export const FORMATS = [["text", "Text"], ["json", "JSON"], ["hex", "Hex"], ["base64", "Base64"]];
const PREVIEW_CHARS_MAX = 120;
/** More would make the page slow. The download has the whole payload. */
const SHOWN_CHARS_MAX = 64 * 1024;
/** Control and format characters, except tab and newline. They are invisible, or reorder the text around them. */
const INVISIBLE = /([^\P{Cc}\t\n]|\p{Cf})/u;
const WHY_HIDDEN =
  "The payload is hidden. Reading it needs the role operator, or a policy that allows you to subscribe to this topic.";

/** @param {string} text */
function withVisibleControls(text) {
  const marker = (/** @type {string} */ char) =>
    `U+${char.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0")}`;
  return text.split(INVISIBLE).map((
    part,
    index,
  ) => (index % 2 ? html`<span class="control">${marker(part)}</span>` : part));
}

/**
 * The start of a payload, for a table cell.
 * @param {MessagePayload} message
 * @param {string} [format]
 */
export function payloadPreview({ payload, payload_base64, payload_hidden }, format = "text") {
  if (payload_hidden) {
    return html`<span class="soft" title=${WHY_HIDDEN}>hidden: no policy allows you to read it</span>`;
  }
  const whole = payload ?? payload_base64 ?? "";
  if (whole === "") return html`<span class="soft">empty</span>`;
  // Slicing first keeps a list of large payloads cheap. The limit is a multiple of 4, so Base64 stays valid.
  const start = whole.slice(0, PREVIEW_CHARS_MAX);
  const isText = typeof payload === "string";
  const data = payloadBytes(isText ? { payload: start } : { payload_base64: start });
  const asText = isText && (format === "text" || format === "json");
  const encoded = asText ? start : (format === "base64" ? toBase64 : toHex)(data);
  const cut = whole.length > PREVIEW_CHARS_MAX || encoded.length > PREVIEW_CHARS_MAX;
  return html`
    ${!isText && html`<span class="control">binary</span> `}
    <code class="preview">${withVisibleControls(encoded.slice(0, PREVIEW_CHARS_MAX))}${cut && "…"}</code>`;
}

/** @param {{ message: MessagePayload }} props */
function Payload({ message }) {
  const [data] = useState(() => payloadBytes(message));
  const text = toText(data);
  const json = text !== null && isJson(text);
  const [format, setFormat] = useState(text === null ? "hex" : json ? "json" : "text");
  const usable = FORMATS.filter(([name]) => (name === "text" ? text !== null : name !== "json" || json));
  const start = data.subarray(0, SHOWN_CHARS_MAX);
  const shown = format === "hex"
    ? toHex(start)
    : format === "base64"
    ? toBase64(start)
    : format === "json"
    ? indentJson(text ?? "")
    : (text ?? "");
  const size = message.bytes ?? data.length;
  return html`
    <div class="row spread">
      <${Segmented} label="Payload format" options=${usable} value=${format} onChange=${setFormat} />
      <div class="row">
        <span class="soft">${bytes(size)}${text === null && ", not UTF-8"}</span>
        <button onClick=${() => save("payload.bin", new Blob([data]))}>Download</button>
      </div>
    </div>
    <pre class="payload" tabindex="0" role="group" aria-label="Payload">${
      withVisibleControls(shown.slice(0, SHOWN_CHARS_MAX))
    }</pre>
    ${size > data.length && html`<p class="soft">The node returned only the first ${number(data.length)} bytes.</p>`}
    ${
      shown.length > SHOWN_CHARS_MAX
      && html`<p class="soft">Only the start is shown. Download the payload to see all of it.</p>`
    }`;
}

/**
 * @param {Api.Message} message
 * @param {[string, Html][]} [more] further facts
 */
export function messageDetails(message, more = []) {
  const {
    content_type,
    response_topic,
    correlation_data_base64,
    message_expiry_interval,
    payload_format_indicator,
    user_properties,
  } = message.properties ?? {};
  return html`
    ${
      facts([
        ["Topic", code(message.topic)],
        ...more,
        ["QoS", message.qos],
        ["Retain", message.retain ? "Yes" : "No"],
        ["Content type", content_type && code(content_type)],
        ["Response topic", response_topic && code(response_topic)],
        ["Correlation data", correlation_data_base64 && correlationData(fromBase64(correlation_data_base64))],
        [
          "Message expiry",
          typeof message_expiry_interval === "number" ? duration(message_expiry_interval * 1000) : null,
        ],
        ["Payload format", payload_format_indicator ? "UTF-8" : null],
        [
          "User properties",
          user_properties?.map(({ name, value }) => html`<div><code>${name}</code> = <code>${value}</code></div>`),
        ],
      ])
    }
    ${message.payload_hidden ? html`<p class="soft">${WHY_HIDDEN}</p>` : html`<${Payload} message=${message} />`}`;
}

/** @param {Uint8Array} data */
function correlationData(data) {
  const text = toText(data);
  return text === null
    ? html`<span class="control">binary</span> ${code(toHex(data))}`
    : html`<code>${withVisibleControls(text)}</code>`;
}

/** @param {{ message: Api.Message, more?: [string, Html][] }} props */
export function ViewMessageButton({ message, more }) {
  return html`<button aria-label="View the message on ${message.topic}" onClick=${() =>
    showDetails("Message", messageDetails(message, more))}>View</button>`;
}
