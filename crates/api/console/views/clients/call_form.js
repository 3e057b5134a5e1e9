// Calls a device, and shows how far the call came.

import { open, segment } from "../../api/http.js";
import { readJson } from "../../api/json.js";
import { fromBase64, fromHex, toBase64, utf8 } from "../../ui/bytes.js";
import { Fields } from "../../ui/fields.js";
import { SubmitRow, useSubmit } from "../../ui/form.js";
import { messageDetails } from "../../ui/message.js";
import { Button, Card, Notice } from "../../ui/parts.js";
import { html, useEffect, useRef, useState } from "../../ui/preact.js";

/** The HTTP timeout exceeds the call's by this much, so that the node's result arrives first. */
const TIMEOUT_MARGIN_MS = 15_000;

/** @type {Field[]} */
const MESSAGE = [
  {
    name: "topic",
    label: "Topic",
    required: true,
    hint:
      "A topic that the device subscribes to. A level :id becomes the call's id, which an MQTT 3 device returns in its reply topic.",
  },
  { name: "payload", label: "Payload", type: "textarea" },
];

/** @type {Field[]} */
const OPTIONS = [
  {
    name: "format",
    label: "Payload format",
    type: "select",
    options: [["text", "Text"], ["hex", "Hex"], ["base64", "Base64"]],
  },
  { name: "until", label: "Wait for", type: "select", options: [["reply", "Reply"], ["ack", "Acknowledgement"]] },
  { name: "timeout_s", label: "Timeout in seconds", type: "number", min: 1, max: 600, required: true },
];

/** @type {Field} */
const REPLY_TOPIC = { name: "reply_topic", label: "Reply topic", placeholder: "Automatic" };

/** @type {Field} */
const ID_FORMAT = {
  name: "id_format",
  label: "Call id",
  type: "select",
  options: [["", "Hexadecimal"], ["number", "Number (32 bits)"], ["none", "None (fixed reply topic)"]],
};

/** @type {Field} */
const FIXED_REPLY_TOPIC = {
  ...REPLY_TOPIC,
  placeholder: "",
  required: true,
  hint: "The device's next message on this topic counts as the reply, even if the call did not cause it.",
};

/** @type {Field} */
const WAIT = { name: "wait", label: "Wait for the device to connect and subscribe", type: "checkbox" };

/** @type {Record<string, (text: string) => Uint8Array>} */
const DECODERS = { text: utf8, hex: fromHex, base64: fromBase64 };

/** @type {Record<string, string>} */
const FAILURES = {
  not_sent: "Not sent",
  acknowledged: "Acknowledged, but not answered",
  unknown: "Unknown whether the device received the call",
};

export function focusCallForm() {
  const card = document.getElementById("call");
  card?.scrollIntoView();
  card?.querySelector("input")?.focus();
}

/** @param {{ id: string }} props */
export function CallForm({ id }) {
  const [values, setValues] = useState(
    /** @type {Values} */ ({ payload: "", format: "text", until: "reply", id_format: "", timeout_s: "10" }),
  );
  const [result, setResult] = useState(/** @type {Api.CallResult | null} */ (null));
  const pending = useRef(new AbortController());
  const cancel = () => pending.current.abort();
  useEffect(() => cancel, []);
  const wantsReply = values.until === "reply";
  const form = useSubmit(async () => {
    setResult(null);
    const { topic, until, wait } = values;
    const timeout_ms = Number(values.timeout_s) * 1000;
    const payload_base64 = toBase64(DECODERS[values.format](values.payload));
    /** @type {Api.GivenCall} */
    const body = {
      topic,
      until,
      wait,
      timeout_ms,
      payload_base64,
      id_format: values.id_format || undefined,
      reply_topic: (wantsReply && values.reply_topic) || undefined,
    };
    pending.current = new AbortController();
    const signal = AbortSignal.any([pending.current.signal, AbortSignal.timeout(timeout_ms + TIMEOUT_MARGIN_MS)]);
    try {
      const response = await open(`clients/${segment(id)}/call`, { method: "POST", body, signal });
      setResult(await readJson(response));
    } catch (error) {
      if (!pending.current.signal.aborted) throw error;
      setResult({ result: "unknown", id: "", reason: "cancelled", detail: "you cancelled it" });
    }
  });
  const fields = (/** @type {Field[]} */ list) =>
    html`<${Fields} fields=${list} values=${values} onChange=${setValues} />`;
  return html`
    <${Card} title="Call this device" id="call">
      <form class="stack" onSubmit=${form.submit}>
        ${fields(MESSAGE)}
        <div class="inline">${fields([...OPTIONS, ID_FORMAT])}</div>
        ${wantsReply && fields([values.id_format === "none" ? FIXED_REPLY_TOPIC : REPLY_TOPIC])}
        ${fields([WAIT])}
        <${SubmitRow} ...${form} label="Call" needs="call">${
          form.busy && html`<${Button} onClick=${cancel}>Cancel<//>`
        }<//>
      </form>
      <div role="status">${
        form.busy ? html`<${Notice}>Waiting for the device…<//>` : result && resultNotice(result)
      }</div>
      ${result?.reply && messageDetails(result.reply)}
    <//>`;
}

/** @param {Api.CallResult} call */
function resultNotice({ result, reason, detail, reply }) {
  return reason
    ? html`<${Notice} tone="warn"><p><b>${FAILURES[result] ?? FAILURES.unknown}</b>: ${detail}.</p><//>`
    : html`<${Notice} tone="good">${reply ? "Answered." : "Acknowledged."}<//>`;
}
