// The dry run that is shown before a policy is saved, moved or deleted.

import { query, request } from "../../api/http.js";
import { findingNotices } from "../../ui/findings.js";
import { number } from "../../ui/format.js";
import { code, facts, Notice } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/** @type {(change: Api.GivenPolicyChange) => Promise<Api.PolicyChangeResult>} */
export const dryRun = (change) => request("policy-changes", { method: "POST", body: { ...change, dry_run: true } });

/**
 * Returns the query with which a request confirms what its preview has shown.
 * @param {Pick<Api.PolicyChangeResult, "findings">} preview
 */
export const confirmation = ({ findings = [] }) =>
  query({ confirm: ["none", ...findings.flatMap(({ code, count }) => count ? `${code}:${count}` : [])].join(",") });

/**
 * @param {Api.PolicyChangeResult} preview
 * @param {string} name of the changed policy
 * @param {string} [note]
 */
export function previewSummary({ order, findings = [], impact }, name, note) {
  if (!impact) throw new Error("The node did not report the impact of the change.");
  return html`
    <div class="stack">
      <${Notice} tone="plain">Affected clients: ${number(impact.clients_affected)} of ${
        number(impact.clients_checked)
      }.<//>
      ${note && html`<${Notice} tone="warn">${note}<//>`}
      ${
        facts([
          [
            "Position",
            order.includes(name) ? `${order.indexOf(name)} (0 is first, ${order.length - 1} is last)` : null,
          ],
          ["For example", impact.examples.length ? code(impact.examples.join(", ")) : null],
        ])
      }
      ${findingNotices(findings)}
    </div>`;
}
