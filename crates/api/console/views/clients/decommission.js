// The action that removes a whole device, after a preview.

import { dryRun, query, request, segment } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { capitalize } from "../../ui/format.js";
import { Button, Notice } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/** @param {{ id: string }} props */
export function DecommissionButton({ id }) {
  const path = /** @type {const} */ (`devices/${segment(id)}`);

  // The dialog opens only with its preview, so nothing is confirmed unseen.
  const confirm = async () => {
    const plan = await dryRun(path, { method: "DELETE" });

    showForm({
      title: `Decommission ${id}?`,
      intro: preview(plan.findings),
      label: "Decommission",
      danger: true,
      async submit() {
        const result = await request(`${path}${query({ confirm: plan.confirm })}`, { method: "DELETE" });
        if (!result.removed) return "There was nothing to remove.";

        const canLogIn = result.findings.some(({ severity }) => severity === "warning");
        return canLogIn ? `Partly decommissioned ${id}: it can still log in.` : `Decommissioned ${id}.`;
      },
    });
  };

  return html`<${Button} needs="admin" kind="risky" onClick=${confirm}>Decommission…<//>`;
}

/** @param {Api.ChangeFinding[]} findings */
function preview(findings) {
  const sentence = (/** @type {Api.ChangeFinding} */ { message }) => `${capitalize(message)}.`;
  const removed = findings.filter(({ severity }) => severity === "note");
  const kept = findings.filter(({ severity }) => severity !== "note");

  return html`
    <div class="stack">
      <p>This cannot be undone. It raises no alert about the device.</p>
      <ul>${removed.map((finding) => html`<li>${sentence(finding)}</li>`)}</ul>
      ${kept.map((finding) => html`<${Notice} tone="warn">${sentence(finding)}<//>`)}
    </div>`;
}
