// A live, time-limited trace of MQTT packets on all nodes.

import { query } from "../../api/http.js";
import { isOpen, useLog, useStream } from "../../api/streams.js";
import { Fields } from "../../ui/fields.js";
import { preciseTime } from "../../ui/format.js";
import { payloadPreview } from "../../ui/message.js";
import { Button, Card, clientLink, code, Page } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { logControls, streamStatus } from "../../ui/stream_status.js";
import { table } from "../../ui/table.js";

/** @type {Field[]} */
const FIELDS = [
  { name: "client_id", label: "Client id" },
  { name: "topic", label: "Topic filter", placeholder: "All topics" },
  {
    name: "seconds",
    label: "Duration",
    type: "select",
    narrow: true,
    options: [["60", "1 min"], ["300", "5 min"], ["900", "15 min"], ["3600", "1 hour"]],
  },
];

export const PacketTracePage = () => html`
  <${Page} title="Packet trace" intro="Enter a client id, a topic filter or both. The trace stops when you leave the page."><${PacketTrace} /><//>`;

/** @param {{ clientId?: string }} props */
export function PacketTrace({ clientId }) {
  const [values, setValues] = useState(/** @type {Values} */ ({ client_id: clientId, seconds: "300" }));
  const [run, setRun] = useState({ path: /** @type {string | null} */ (null), number: 0 });
  /** @type {Log<Api.PacketLine>} */
  const log = useLog();
  // The fragment is not sent. It makes a repeated trace a new stream.
  const status = useStream(run.path && `${run.path}#${run.number}`, log.add);
  const running = isOpen(status);
  const toggle = (/** @type {Event} */ event) => {
    event.preventDefault();
    setRun({ path: running ? null : `trace${query(values)}`, number: run.number + 1 });
  };
  return html`
    <${Card} title="Live packets" id="trace" actions=${[streamStatus(status), logControls(log)]}>
      <form class="inline" onSubmit=${toggle}>
        <${Fields} fields=${
          FIELDS.slice(clientId ? 1 : 0).map((field) => ({ ...field, disabled: running }))
        } values=${values} onChange=${setValues} />
        <${Button} type="submit" kind="primary" needs="operator" disabled=${!values.client_id && !values.topic}>${
          running ? "Stop trace" : "Start trace"
        }<//>
      </form>
      ${
        table(log.entries, {
          label: "Packets",
          empty: running ? "Waiting for packets…" : "Start a trace to see packets as they are received and sent.",
          key: (packet) => packet.serial,
          columns: [
            ["Time", (packet) => preciseTime(packet.at), "nowrap"],
            ["Client id", (packet) => clientLink(packet.client_id)],
            ["Node", (packet) => packet.node, "nowrap"],
            ["Direction", (packet) => (packet.direction === "in" ? "From client" : "To client"), "nowrap"],
            ["Packet", (packet) => html`<b>${packet.packet}</b>`, "nowrap"],
            [
              "Details",
              (packet) =>
                html`${code(packet.summary)}${
                  packet.packet === "PUBLISH" && html`<div>${payloadPreview(packet)}</div>`
                }`,
              "wide",
            ],
          ],
        })
      }
    <//>`;
}
