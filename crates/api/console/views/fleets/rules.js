// The alert rules of a fleet.

import { request, segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useQuery, useQueryIf } from "../../api/polling.js";
import { href } from "../../router.js";
import { DeleteButton } from "../../ui/dialog.js";
import { duration, NONE } from "../../ui/format.js";
import { Button, Card, Notice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { alertBadges } from "./list.js";
import { mute } from "./mutes.js";
import { editAlertRule } from "./rule_form.js";

/** @param {string} name */
async function sendTest(name) {
  await request(`alert-rules/${segment(name)}/test`, { method: "POST" });
  toast("The webhook accepted a test notification.");
}

/** @type {(webhook?: Api.AlertWebhook) => Html} */
const webhookCell = (webhook) => (webhook
  ? html`
  <div class="row">
    <a href=${href("sinks", webhook.rule)}>${webhook.url.split(/[/?]/)[2]}</a>
    <${Button} needs="admin" aria-label="Test the webhook of ${webhook.rule}" onClick=${() =>
      sendTest(webhook.rule)}>Test<//>
    ${
      webhook.problem
      && html`<${Notice} tone="warn">The webhook receives none of these alerts, because ${webhook.problem}.<//>`
    }
  </div>`
  : NONE);

/** @param {Api.AlertRule} rule */
function condition({ kind, for_s, window_s, disconnects, below_percent, group, group_by, include_never_connected }) {
  const start = {
    offline: "Offline for",
    silent: "No publish for",
    flapping: `${disconnects} disconnects within`,
    online_share: `Below ${below_percent}% online for`,
  };
  return [
    `${start[kind]} ${duration((for_s ?? window_s ?? 0) * 1000)}`,
    group && "grouped",
    group_by && `grouped by ${group_by}`,
    include_never_connected && "including never connected",
  ].filter(Boolean).join(", ");
}

/** @param {{ fleet: string, totals?: Api.AlertTotals[] }} props */
export function AlertRules({ fleet, totals }) {
  const loaded = useQuery("alert-rules");
  const webhooks = useQueryIf(can("read"), "alert-webhooks").last?.webhooks;
  const webhookOf = (/** @type {string} */ name) => webhooks?.find(({ rule }) => rule === name);
  return html`
    <${Card} title="Alert rules" id="alert-rules" actions=${html`<${Button} needs="admin" onClick=${() =>
      editAlertRule(fleet)}>Create alert rule<//>`}>
      ${
        whenLoaded(loaded, ({ items }) => table(items.filter((rule) => rule.fleet === fleet), {
          label: "Alert rules",
          empty: "This fleet has no rules, so it raises no alerts.",
          key: ({ name }) => name,
          columns: [
            ["Name", ({ name }) => html`<a href=${href("alerts", "", { fleet, rule: name })}>${name}</a>`],
            ["Condition", condition],
            ["Webhook", ({ name }) => webhooks && webhookCell(webhookOf(name))],
            [
              "Alerts",
              ({ name }) =>
                totals?.filter(({ rule }) => rule === name).map(({ open, muted }) => alertBadges(open, muted)) ?? NONE,
            ],
            ["Actions", ({ name }) => html`
            <${Button} needs="operator" aria-label="Mute alert rule ${name}" onClick=${() =>
              mute({ fleet, rule: name })}>Mute<//>
            <${Button} needs="admin" aria-label="Edit alert rule ${name}" onClick=${() =>
              editAlertRule(fleet, name)}>Edit<//>
            <${DeleteButton} path="alert-rules/${segment(name)}" what="alert rule ${name}"
              effect="Its open alerts are cleared.${
                webhookOf(name) ? " Its webhook is deleted too, and is not notified." : ""
              }" />`, "actions"],
          ],
        }))
      }
    <//>`;
}
