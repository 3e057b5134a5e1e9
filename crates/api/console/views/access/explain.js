// A dry run of authorization, which names the deciding rule.

import { request } from "../../api/http.js";
import { Fields, QOS_FIELD } from "../../ui/fields.js";
import { SubmitRow, useSubmit } from "../../ui/form.js";
import { words } from "../../ui/format.js";
import { badge, Card, code } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";

/** @type {[Api.Action, string][]} */
export const ACTIONS = [["connect", "Connect"], ["pub", "Publish"], ["sub", "Subscribe"]];

export function Explain() {
  const [values, setValues] = useState(/** @type {Values} */ ({ action: "pub", qos: "0" }));
  const [result, setResult] = useState(/** @type {Api.Explained & { values: Values } | null} */ (null));
  const connects = values.action === "connect";
  const form = useSubmit(async () => {
    const { action, username, client_id, ip, topic, qos, retain } = values;
    /** @type {Api.GivenQuestion} */
    const body = {
      action,
      username,
      client_id: client_id || undefined,
      ip: ip || undefined,
      topic: connects ? undefined : topic,
      qos: Number(qos),
      retain,
    };
    setResult({ ...(await request("policies/explain", { method: "POST", body })), values });
  });
  /** @type {Field[]} */
  const fields = [
    { name: "username", label: "User" },
    { name: "client_id", label: "Client id", required: !connects },
    { name: "action", label: "Action", type: "select", options: ACTIONS, narrow: true },
    { name: "topic", label: "Topic", required: true, disabled: connects },
    { name: "ip", label: "Address" },
    QOS_FIELD,
    { name: "retain", label: "Retain", type: "checkbox" },
  ];
  return html`
    <${Card} title="Explain a decision" id="explain">
      <form class="stack" onSubmit=${form.submit}>
        <div class="inline"><${Fields} fields=${fields} values=${values} onChange=${setValues} /></div>
        <${SubmitRow} ...${form} label="Explain">
          <span role="status">
            ${
              result?.values === values && html`
              ${result.allowed ? badge("good", "Allowed") : badge("bad", "Denied")} Decided by: ${
                words(result.decided_by).toLowerCase()
              } ${result.rule && code(result.rule)}
              ${values.username && !result.stored_user && " (no stored user has this name)"}`
            }
          </span>
        <//>
      </form>
    <//>`;
}
