// The records that block a sink, each with the target's answer and a button that skips it.

import { request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { showForm } from "../../ui/dialog.js";
import { number, time } from "../../ui/format.js";
import { ViewMessageButton } from "../../ui/message.js";
import { Button, Card, clientLink, code, facts, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

/** @param {{ sink: string }} props */
export function BlockingRecords({ sink }) {
  const path = /** @type {const} */ (`sinks/${segment(sink)}/blocking-records`);
  const loaded = useQuery(path);
  const confirmSkip = (/** @type {Api.BlockingRecord} */ { position, record }) => showForm({
    title: "Move this record to the dead letters?",
    intro: html`
      <p>Later records with its key are sent without it. You can retry or delete it afterwards.</p>
      ${facts([["Publisher", record?.client_id], ["Topic", record?.topic], ["Position", position]])}`,
    label: "Skip",
    async submit() {
      await request(`${path}/${segment(position)}/skip`, { method: "POST" });
      return "Moved the record to the dead letters.";
    },
  });
  return html`
    <${Card} title="Blocking records" id="blocking">
      ${
        whenLoaded(loaded, ({ blocking_records }) => table(blocking_records, {
          label: "Blocking records",
          empty: "No blocking records.",
          key: ({ position }) => position,
          columns: [
            ["Received", ({ record }) => time(record?.at), "nowrap"],
            ["Target's answer", ({ error }) => error ?? "None yet", "wide"],
            ["Publisher", ({ record }) => clientLink(record?.client_id)],
            ["Topic", ({ record }) => code(record?.topic)],
            ["Pending", ({ pending }) => number(pending), "number"],
            ["Actions", (row) => html`
            ${row.record && html`<${ViewMessageButton} message=${row.record} />`}
            <${Button} needs="operator" onClick=${() => confirmSkip(row)}>Skip<//>`, "actions"],
          ],
        }))
      }
    <//>`;
}
