// The revocation lists of certificate authorities.

import { segment, send } from "../../api/http.js";
import { readJson } from "../../api/json.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { findingNotices } from "../../ui/findings.js";
import { date, number } from "../../ui/format.js";
import { badge, Button, Card, code, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

const FILE_BYTES_MAX = 16 * 1024 * 1024;

/**
 * @param {string} path
 * @param {File} file
 */
async function upload(path, file) {
  if (file.size > FILE_BYTES_MAX) throw new Error("This file is too large: the limit is 16 MiB.");
  return readJson(await send(path, { method: "POST", body: file }));
}

const importList = () => showForm({
  title: "Import revocation list",
  intro: "The list replaces its issuer's older list, and closes the connections of the certificates that it revokes.",
  fields: [{
    name: "list",
    label: "List in PEM or DER",
    type: "file",
    required: true,
    hint: "For an intermediate CA that is not registered, append its certificate to the PEM.",
  }],
  label: "Import",
  async review({ list }) {
    /** @type {Api.DryRun} */
    const { findings } = await upload("dry-run/revocation-lists", list.file);
    return findings.length ? findingNotices(findings) : "The list is valid, and disconnects no MQTT client.";
  },
  async submit({ list }) {
    /** @type {Api.RevocationList} */
    const { issuer } = await upload("revocation-lists", list.file);
    return `Imported the revocation list of ${issuer}.`;
  },
});

/** @param {{ lists: Loaded<Api.RevocationLists> }} props */
export function RevocationLists({ lists }) {
  return html`
    <${Card} title="Revocation lists" actions=${html`<${Button} needs="admin" onClick=${importList}>Import list<//>`}>
      ${
        whenLoaded(lists, (data) => table(data.revocation_lists, {
          label: "Revocation lists",
          empty: "No revocation lists are imported.",
          key: ({ id }) => id,
          columns: [
            ["Issuer", (one) => one.issuer],
            ["Id", (one) => code(one.id)],
            ["Serials", (one) => number(one.serials)],
            ["Issued", (one) => date(one.this_update * 1000), "nowrap"],
            [
              "Next update",
              (one) => html`${one.next_update && date(one.next_update * 1000)} ${one.stale && badge("warn", "Stale")}`,
              "nowrap",
            ],
            ["Actions", (one) => html`
            <${DeleteButton} path="revocation-lists/${
              segment(one.id)
            }" what="the list of ${one.issuer}" effect="Its certificates are accepted again." />`, "actions"],
          ],
        }))
      }
    <//>`;
}
