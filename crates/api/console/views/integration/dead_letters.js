// The dead letters of a sink or source.

import { query, request } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { can } from "../../api/permissions.js";
import { showForm } from "../../ui/dialog.js";
import { number, plural, time } from "../../ui/format.js";
import { ViewMessageButton } from "../../ui/message.js";
import { Button, Card, code } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";

/**
 * @typedef {object} Props
 * @property {`${"sinks" | "sources"}/${Segment}`} path
 * @property {number} [count]
 * @property {string} retryEffect
 * @property {[string, (letter: Api.DeadLetter | Api.SourceDeadLetter) => Html]} column
 */

/**
 * Dead letters contain payloads, which no scope may read.
 * @param {Props} props
 */
export const DeadLetters = (props) => can("viewer") && html`<${DeadLetterCard} ...${props} />`;

/** @param {Props} props */
function DeadLetterCard({ path, count, retryEffect, column }) {
  const deadLetters = useList(`${path}/dead-letters`, { field: "dead_letters", cursor: "cursor" });

  /** @type {(label: string, intro: string, method: "POST" | "DELETE", suffix: "" | "/retry") => Html} */
  const action = (label, intro, method, suffix) => {
    const submit = async () => {
      /** @type {Api.ClearedDeadLetters} */
      let cleared = await request(`${path}/dead-letters${suffix}`, { method });
      let processed = cleared.count;
      const warnings = new Map((cleared.warnings ?? []).map((one) => [one.message, one.count]));
      while (cleared.next && cleared.count) {
        cleared = await request(`${path}/dead-letters/retry${query({ cursor: cleared.next })}`, { method: "POST" });
        processed += cleared.count;
        for (const one of cleared.warnings ?? []) {
          warnings.set(one.message, (warnings.get(one.message) ?? 0) + one.count);
        }
      }
      return [
        `Processed ${plural(processed, "dead letter")}.`,
        ...[...warnings].map(([message, letters]) => `${number(letters)} ${message}.`),
        ...(cleared.remaining ? [`${number(cleared.remaining)} remain; repeat the action.`] : []),
      ].join(" ");
    };
    const confirm = () =>
      showForm({ title: `${label} dead letters?`, intro, label, danger: method === "DELETE", submit });
    return html`<${Button} needs="operator" disabled=${!count} onClick=${confirm}>${label}<//>`;
  };
  return html`
    <${Card} title="Dead letters" id="dead-letters" actions=${[
      action("Retry all", `${retryEffect} Those that fail again return here.`, "POST", "/retry"),
      action("Delete all", "They are deleted permanently, and never delivered.", "DELETE", ""),
    ]}>
      ${
        pagedTable(deadLetters, {
          label: "Dead letters",
          empty: "No dead letters.",
          columns: [
            ["Failed", ({ failed_at }) => time(failed_at), "nowrap"],
            ["Reason", ({ reason }) => reason, "wide"],
            column,
            ["Topic", ({ record }) => code(record?.topic)],
            ["Actions", ({ record }) => record && html`<${ViewMessageButton} message=${record} />`, "actions"],
          ],
        })
      }
    <//>`;
}
