// A dry run of authorization, which names the deciding rule.

import { reload, request } from "../../api/http.js";
import { useLoad } from "../../api/polling.js";
import { Fields, QOS_FIELD } from "../../ui/fields.js";
import { SubmitRow } from "../../ui/form.js";
import { words } from "../../ui/format.js";
import { badge, Card, code, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";

/** @type {[Api.Action, string][]} */
export const ACTIONS = [["connect", "Connect"], ["pub", "Publish"], ["sub", "Subscribe"]];

/** @type {(values: Values) => Api.GivenQuestion} */
const toRequest = ({ action, username, client_id, ip, topic, qos, retain }) => ({
  action,
  username,
  client_id: client_id || undefined,
  ip: ip || undefined,
  topic: action === "connect" ? undefined : topic,
  qos: Number(qos),
  retain,
});

/**
 * The decision is refreshed, because a change of a policy, a user or a block rule can reverse it.
 * @param {{ body: Api.GivenQuestion }} props
 */
function Decision({ body }) {
  const loaded = useLoad(
    JSON.stringify(body),
    (signal) => request("policies/explain", { method: "POST", body, signal }),
  );

  return whenLoaded(loaded, ({ allowed, decided_by, rule, stored_user }) => html`
    <p>
      ${allowed ? badge("good", "Allowed") : badge("bad", "Denied")} Decided by: ${words(decided_by).toLowerCase()} ${
        rule && code(rule)
      }
      ${body.username && !stored_user && " (no stored user has this name)"}
    </p>`);
}

export function Explain() {
  const [values, setValues] = useState(/** @type {Values} */ ({ action: "pub", qos: "0" }));
  const [submitted, setSubmitted] = useState(/** @type {Values | null} */ (null));
  const connects = values.action === "connect";
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    setSubmitted(values);
    reload();
  };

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
      <form class="stack" onSubmit=${submit}>
        <div class="inline"><${Fields} fields=${fields} values=${values} onChange=${setValues} /></div>
        <${SubmitRow} label="Explain" />
      </form>
      <div role="status" class="stack">${submitted === values && html`<${Decision} body=${toRequest(values)} />`}</div>
    <//>`;
}
