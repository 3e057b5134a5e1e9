// The list of rules, with their counters and warnings.

import { segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { href, navigate } from "../../router.js";
import { DeleteButton } from "../../ui/dialog.js";
import { number } from "../../ui/format.js";
import { badge, Button, Card, code, ErrorNotice, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { highlightSql } from "../../ui/sql.js";
import { table } from "../../ui/table.js";
import { warningNotices } from "./warnings.js";

/**
 * Describes a rule that an alert rule's webhook has generated.
 * @param {Api.AlertWebhook} webhook
 */
const webhookSummary = ({ rule, url }) => html`
  ${badge("plain", "Alert webhook")} Sends the alerts of <a href=${href("alerts", "", { rule })}>${rule}</a> to ${
    code(url.split(/[/?]/)[2])
  }`;

export function Rules() {
  const webhooks = useQuery("alert-webhooks");
  /** @type {(rule: Api.Rule) => Html} */
  const statement = ({ name, sql, dialect }) => {
    if (!webhooks.last && !webhooks.error) return null;

    // A webhook with a problem may no longer do what the summary says.
    const webhook = webhooks.last?.webhooks.find(({ rule, problem }) => rule === name && !problem);
    if (webhook) return webhookSummary(webhook);
    return [dialect && badge("plain", dialect), " ", html`<code>${highlightSql(sql, dialect)}</code>`];
  };

  const loaded = useQuery("rules");
  const counters = useQuery("rule-counters");
  /** @type {(field: Exclude<keyof Api.RuleCounters, "name" | "last_error">) => (rule: { name: string }) => string} */
  const count = (field) => (rule) => number(counters.data?.rules.find(({ name }) => name === rule.name)?.[field]);
  const lastError = (/** @type {string} */ rule) => {
    const error = counters.data?.rules.find(({ name }) => name === rule)?.last_error;
    return error && html`<p class="soft">Last error: ${error}</p>`;
  };
  const create = html`<${Button} needs="admin" kind="primary" onClick=${() =>
    navigate(href("rules", "", { new: 1 }))}>Create rule<//>`;
  return html`
    <${Page} title="Rules" intro="A rule selects messages and events with SQL, and sends them to sinks. Each node counts from its last start." actions=${create}>
      <${Card}>
        <${ErrorNotice} error=${loaded.data && counters.error} />
        ${unansweredNotice(counters.data?.unanswered)}
        ${
          whenLoaded(loaded, ({ items }) => table(items, {
            label: "Rules",
            empty: "No rules.",
            key: ({ name }) => name,
            columns: [
              ["Name", ({ name }) => html`<a href=${href("rules", name)}>${name}</a>`],
              ["State", ({ enabled }) => (enabled ? badge("good", "Enabled") : badge("plain", "Disabled"))],
              [
                "Statement",
                (rule) => [statement(rule), warningNotices(rule.warnings), lastError(rule.name)],
                "wide",
              ],
              [
                "Sinks",
                ({ sinks }) => sinks.map((sink) => html`<div><a href=${href("sinks", sink)}>${sink}</a></div>`),
              ],
              ["Matched", count("matched"), "number"],
              ["Filtered", count("filtered"), "number"],
              ["Failed", count("failed"), "number"],
              [
                "Actions",
                ({ name }) => html`
              <a class="button" aria-label="Open rule ${name}" href=${href("rules", name)}>Open</a>
              <${DeleteButton} path="rules/${
                segment(name)
              }" what="rule ${name}" effect="It selects no more messages. Pending records are still delivered." />`,
                "actions",
              ],
            ],
          }))
        }
      <//>
    <//>`;
}
