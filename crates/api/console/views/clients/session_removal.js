// Deletes the sessions of offline clients by pattern and time offline, after a dry run.

import { request } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { bytes, number, plural } from "../../ui/format.js";
import { html } from "../../ui/preact.js";

const SECONDS_PER_HOUR = 3600;

/** @type {Field[]} */
const FIELDS = [
  { name: "client_id", label: "Client id", placeholder: "till-*", hint: "A pattern with * and ?." },
  { name: "username", label: "User", hint: "A pattern with * and ?." },
  { name: "hours", label: "Offline for at least (hours)", type: "number", min: 0 },
  { name: "all", label: "Allow a selection of every offline session", type: "checkbox" },
];

/**
 * Runs all steps of a removal, and adds up their results.
 * @param {Values} values
 * @param {number} [reviewedAt] the `as_of` value of the dry run; without it, this is the dry run
 */
async function runSteps({ client_id, username, hours, all }, reviewedAt) {
  const total = { sessions: 0, messages: 0, bytes: 0, examples: /** @type {string[]} */ ([]), as_of: reviewedAt };
  /** @type {string | null} */
  let after = null;
  do {
    /** @type {Api.RemovedSessions} */
    const step = await request("session-removals", {
      method: "POST",
      body: {
        client_id: client_id || null,
        username: username || null,
        offline_for_s: Math.round(Number(hours || 0) * SECONDS_PER_HOUR),
        all: Boolean(all),
        dry_run: reviewedAt === undefined,
        as_of: total.as_of,
        after,
      },
    });

    total.sessions += step.sessions;
    total.messages += step.queued_messages;
    total.bytes += step.queued_bytes;
    if (total.examples.length === 0) total.examples = step.examples;
    total.as_of = step.as_of;
    after = step.next ?? null;
  } while (after !== null);
  return total;
}

/** @param {Awaited<ReturnType<typeof runSteps>>} total */
const describe = (total) =>
  `${plural(total.sessions, "session")} with ${plural(total.messages, "queued message")} (${bytes(total.bytes)})`;

export function showSessionRemoval() {
  let reviewedAt = 0;
  showForm({
    title: "Delete offline sessions",
    intro:
      "Their subscriptions and queued messages are deleted permanently. A client that is connected keeps its session.",
    fields: FIELDS,
    label: "Delete",
    danger: true,
    async review(values) {
      const total = await runSteps(values);
      reviewedAt = total.as_of ?? 0;
      if (total.sessions === 0) return html`<p>No offline session matches.</p>`;

      const more = total.sessions - total.examples.length;
      return html`
        <p>This deletes ${describe(total)}.</p>
        <p><code>${total.examples.join(", ")}</code>${more > 0 && ` and ${number(more)} more`}</p>`;
    },
    submit: async (values) => `Deleted ${describe(await runSteps(values, reviewedAt))}.`,
  });
}
