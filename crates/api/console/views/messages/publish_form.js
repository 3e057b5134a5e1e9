// Publishes one message. The payload is sent as Base64, so that it arrives byte for byte.

import { request } from "../../api/http.js";
import { fromBase64, fromHex, isJson, toBase64, toHex, toText, utf8 } from "../../ui/bytes.js";
import { Fields, optionalNumber, QOS_FIELD, splitLines } from "../../ui/fields.js";
import { SubmitRow, useSubmit } from "../../ui/form.js";
import { bytes, time } from "../../ui/format.js";
import { FORMATS } from "../../ui/message.js";
import { Card, Segmented } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { toast } from "../../ui/toast.js";

/** @type {Field[]} */
const PROPERTIES = [
  { name: "content_type", label: "Content type" },
  { name: "response_topic", label: "Response topic" },
  { name: "correlation", label: "Correlation data", hint: "As text." },
  { name: "expiry", label: "Message expiry in seconds", type: "number", min: 0, max: 2 ** 32 - 1 },
  { name: "user_properties", label: "User properties", type: "textarea", hint: "One name=value per line." },
  { name: "is_utf8", label: "Mark the payload as UTF-8", type: "checkbox" },
  { name: "client_id", label: "Publish as client id", hint: "A connected client with this id is not affected." },
];

/** @type {(text: string, format: string) => Uint8Array} */
const decode = (
  text,
  format,
) => (format === "hex" ? fromHex(text) : format === "base64" ? fromBase64(text) : utf8(text));

/** @type {(data: Uint8Array, format: string) => string} */
function encode(data, format) {
  if (format === "hex") return toHex(data);
  if (format === "base64") return toBase64(data);
  const text = toText(data);
  // A text area turns carriage returns into newlines.
  if (text === null || text.includes("\r")) {
    throw new Error("These bytes cannot be edited as text without changing them.");
  }
  return text;
}

/** @param {string | undefined} text */
export function parseProperties(text) {
  return splitLines(text).map((line) => {
    const separator = line.indexOf("=");
    if (separator < 0) throw new Error(`Write the property "${line}" as name=value.`);
    return { name: line.slice(0, separator), value: line.slice(separator + 1) };
  });
}

export function PublishForm() {
  const [values, setValues] = useState(/** @type {Values} */ ({ qos: "1", payload: "", format: "text" }));
  const [result, setResult] = useState("");
  const convert = (/** @type {string} */ format) => {
    try {
      setValues({ ...values, format, payload: encode(decode(values.payload, values.format), format) });
    } catch (error) {
      toast(/** @type {Error} */ (error).message, "bad");
    }
  };
  const form = useSubmit(async () => {
    setResult("");
    if (values.format === "json" && !isJson(values.payload)) {
      throw new Error("The payload is not valid JSON. Choose Text to send it anyway.");
    }
    const data = decode(values.payload, values.format);
    /** @type {Api.Properties} */
    const properties = {
      content_type: values.content_type || undefined,
      response_topic: values.response_topic || undefined,
      correlation_data_base64: values.correlation ? toBase64(utf8(values.correlation)) : undefined,
      message_expiry_interval: optionalNumber(values.expiry),
      payload_format_indicator: values.is_utf8 ? 1 : undefined,
      user_properties: parseProperties(values.user_properties),
    };
    const { topic, qos, retain, client_id } = values;
    /** @type {Api.GivenMessage} */
    const body = {
      topic,
      qos: Number(qos),
      retain,
      client_id: client_id || undefined,
      payload_base64: toBase64(data),
      properties,
    };
    const { matched } = await request("messages", { method: "POST", body });
    setResult(`Published ${bytes(data.length)} at ${time(Date.now())}.${matched ? "" : " No subscriber matched."}`);
  });
  const fields = (/** @type {Field[]} */ list) =>
    html`<${Fields} fields=${list} values=${values} onChange=${setValues} />`;
  return html`
    <${Card} title="Publish" id="publish" actions=${html`<${Segmented} label="Payload format" options=${FORMATS} value=${values.format} onChange=${convert} />`}>
      <form class="stack" onSubmit=${form.submit}>
        <div class="inline">${
          fields([{ name: "topic", label: "Topic", required: true }, QOS_FIELD, {
            name: "retain",
            label: "Retain",
            type: "checkbox",
          }])
        }</div>
        ${fields([{ name: "payload", label: "Payload", type: "textarea", rows: 4 }])}
        <details><summary>MQTT 5 properties</summary><div class="stack">${fields(PROPERTIES)}</div></details>
        <${SubmitRow} ...${form} label="Publish" needs="publish"><span class="soft" role="status">${result}</span><//>
      </form>
    <//>`;
}
