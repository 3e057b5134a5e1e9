// Shows when the last backups were made, and downloads one of the whole cluster.

import { query, reload } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { download } from "../../ui/download.js";
import { SubmitRow, useSubmit } from "../../ui/form.js";
import { ago, bytes, time } from "../../ui/format.js";
import { Card, figures, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";

function LastBackups() {
  const cluster = useQuery("cluster");
  const audit = useQuery(`audit${query({ action: "take_backup", limit: 1 })}`);

  return whenLoaded(
    cluster,
    ({ last_backup_at: stored }) => whenLoaded(audit, ({ audit: [started], incomplete }) => figures([
      {
        label: "Last scheduled backup",
        value: stored ? ago(stored) : "Never",
        note: stored ? `Stored at ${time(stored)}` : "No job has stored a backup yet",
        tone: !stored && "warn",
      },
      {
        label: "Last download",
        value: started ? ago(started.at) : incomplete ? "Unknown" : "Never",
        note: started ? `Started by ${started.by} at ${time(started.at)}` : "The audit log has no record of one",
      },
    ])),
  );
}

export const Backup = () => html`
  <${Page} title="Backup">
    <${LastBackups} />
    ${can("admin") && html`<${Download} />`}
  <//>`;

function Download() {
  const [result, setResult] = useState("");
  const form = useSubmit(async () => {
    setResult("");
    const name = `rollcall-${new Date().toISOString().slice(0, 10)}.backup`;
    setResult(`Saved ${name} (${bytes(await download("backup", name))}).`);
    reload();
  });
  return html`
    <${Card} title="Download a backup">
      <div class="prose">
        <ul>
          <li>The cluster keeps serving. The audit log records the backup.</li>
          <li>The file contains users, policies, tokens, certificates, identities, resources, client records, retained messages, sessions, spools and dead letters.</li>
          <li>It does not contain the nodes' configuration or the history.</li>
          <li>The browser holds the file until it is complete. For a large cluster, use <code>rollcall backup</code>.</li>
          <li>Verify the file with <code>rollcall restore FILE --check</code>. A restore needs a new, empty cluster.</li>
        </ul>
      </div>
      <${Notice} tone="warn">Keep the file secret. It is not encrypted, and holds password hashes, keys and messages.<//>
      <form class="stack" onSubmit=${form.submit}>
        <${SubmitRow} ...${form} label="Download backup"><span role="status">${
          form.busy ? "Creating the backup…" : result
        }</span><//>
      </form>
    <//>`;
}
