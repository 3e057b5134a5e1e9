// The list of rules.

import { segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { href, navigate } from "../../router.js";
import { DeleteButton } from "../../ui/dialog.js";
import { Button, Card, Page, badge, code, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

export function Rules() {
  /** @type {Loaded<{ items: { name: string, sql: string, sinks: string[], enabled: boolean }[] }>} */
  const loaded = useQuery("rules");
  const create = html`<${Button} needs="admin" kind="primary" onClick=${() => navigate(href("rules", "", { new: 1 }))}>Create rule<//>`;
  return html`
    <${Page} title="Rules" intro="A rule selects messages and events with SQL, and sends them to sinks." actions=${create}>
      <${Card}>
        ${whenLoaded(loaded, ({ items }) => table(items, {
          label: "Rules",
          empty: "No rules.",
          key: ({ name }) => name,
          columns: [
            ["Name", ({ name }) => html`<a href=${href("rules", name)}>${name}</a>`],
            ["State", ({ enabled }) => (enabled ? badge("good", "Enabled") : badge("plain", "Disabled"))],
            ["Statement", ({ sql }) => code(sql), "wide"],
            ["Sinks", ({ sinks }) => sinks.map((sink) => html`<div><a href=${href("sinks", sink)}>${sink}</a></div>`)],
            ["Actions", ({ name }) => html`
              <a class="button" aria-label="Open rule ${name}" href=${href("rules", name)}>Open</a>
              <${DeleteButton} path="rules/${segment(name)}" what="rule ${name}" effect="It selects no more messages. Pending records are still delivered." />`, "actions"],
          ],
        }))}
      <//>
    <//>`;
}
