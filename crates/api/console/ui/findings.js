// Shows what the node reports about a change: what it opens, cuts off or deletes, and what does not match.

import { describe, dryRun, lastFindings } from "../api/http.js";
import { plural } from "./format.js";
import { Notice } from "./parts.js";
import { html, useEffect, useLayoutEffect, useState } from "./preact.js";
import { useStore } from "./store.js";

const LISTED_MAX = 20;

/** @type {(path: string) => boolean} */
export const hasDryRun = (path) => !/^(clients|sessions|retained|device-identities)\b/.test(path);

/**
 * Removes the number of discarded records from a confirmation, because a backlog grows while a dialog is open.
 * @type {(confirm?: string) => string | undefined}
 */
export const forGrowingBacklog = (confirm) => confirm?.replace(/records_discarded:\d+/, "records_discarded");

/** @param {Api.ChangeFinding[]} findings */
export function findingNotices(findings) {
  const notices = findings.map(({ severity, section, name, field, message }) => html`
    <${Notice} tone=${severity === "note" ? "plain" : "warn"}>${
      [name ? `${section}.${name}` : section, field, message].filter(Boolean).join(": ")
    }<//>`
  );
  const further = notices.splice(LISTED_MAX);

  return html`${notices}${
    further.length > 0
    && html`<details><summary>${
      plural(further.length, "further finding")
    }</summary><div class="stack">${further}</div></details>`
  }`;
}

/** The findings of the last change that was made in the current view. */
export function LastFindings() {
  const findings = useStore(lastFindings);
  const dismiss = () => lastFindings.set([]);
  useLayoutEffect(dismiss, []);
  return findings.length > 0 && html`
    <section id="findings" class="stack" role="status" aria-label="Findings of the last change">
      ${findingNotices(findings)}
      <div class="row"><button onClick=${dismiss}>Dismiss</button></div>
    </section>`;
}

/**
 * The dry run of a deletion.
 * @param {{ path: string, onShown?: (plan: Api.DryRun) => void }} props
 */
export function DeletionFindings({ path, onShown }) {
  const [content, setContent] = useState(/** @type {Html} */ ("Checking the effects…"));
  useEffect(() => {
    dryRun(path, { method: "DELETE" })
      .then((plan) => {
        setContent(findingNotices(plan.findings));
        onShown?.(plan);
      })
      .catch((error) => setContent(html`<${Notice} tone="warn">${describe(error)}<//>`));
  }, [path]);
  return html`<div class="stack" role="status">${content}</div>`;
}
