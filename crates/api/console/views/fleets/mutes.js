// Mutes, which keep alerts from being raised as events.

import { CREATE_ONLY, request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { optionalNumber } from "../../ui/fields.js";
import { NONE, time } from "../../ui/format.js";
import { Button, Card, code, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { showSavedWarnings, warningNotices } from "../integration/warnings.js";
import { fleetLink } from "./list.js";

/** @type {[string, string][]} */
const LIFETIMES = [
  ["3600", "1 hour"],
  ["28800", "8 hours"],
  ["86400", "1 day"],
  ["604800", "7 days"],
  ["", "Until unmuted"],
];

/** @param {{ fleet: string, rule?: string, client_id?: string | null }} scope */
export function mute({ fleet, rule, client_id }) {
  /** @type {Field[]} */
  const pattern = client_id
    ? []
    : [{
      name: "pattern",
      label: "Only these client ids",
      hint: "A pattern with * and ?. Leave it empty to mute all devices.",
    }];
  showForm({
    title: rule ? `Mute rule ${rule}${client_id ? ` for ${client_id}` : ""}` : `Mute fleet ${fleet}`,
    intro: "Muted alerts stay listed. New ones are raised as events only if they are still open when the mute ends.",
    label: "Mute",
    fields: [
      { name: "expires_in_s", label: "Duration", type: "select", options: LIFETIMES },
      ...pattern,
      { name: "remark", label: "Remark" },
      { name: "name", label: "Name", required: true },
    ],
    initial: { expires_in_s: LIFETIMES[0][0], name: `mute-${Date.now().toString(36)}` },
    async submit(values) {
      const devices = { client_id: client_id ?? undefined, client_id_pattern: values.pattern || undefined };
      const body = {
        fleet,
        rule,
        ...devices,
        expires_in_s: optionalNumber(values.expires_in_s),
        remark: values.remark,
      };
      const saved = await request(`alert-mutes/${segment(values.name)}`, { method: "PUT", headers: CREATE_ONLY, body });
      showSavedWarnings(`mute ${values.name}`, saved.warnings);
      return "Muted.";
    },
  });
}

/** @param {{ fleet?: string }} props */
export function Mutes({ fleet }) {
  const loaded = useQuery("alert-mutes");
  return html`
    <${Card} title="Mutes" id="mutes" actions=${
      fleet && html`<${Button} needs="operator" onClick=${() => mute({ fleet })}>Mute fleet<//>`
    }>
      ${
        whenLoaded(loaded, ({ items }) => table(items.filter((one) => !fleet || one.fleet === fleet), {
          label: "Mutes",
          empty: "Nothing is muted.",
          key: ({ name }) => name,
          columns: [
            ["Name", ({ name }) => name],
            ["Fleet", (one) => fleetLink(one.fleet)],
            ["Rule", ({ rule }) => rule ?? "All"],
            [
              "Devices",
              (
                { client_id, client_id_pattern },
              ) => (client_id || client_id_pattern ? code(client_id ?? client_id_pattern) : "All"),
            ],
            ["Ends", ({ expires_at }) => (expires_at ? time(expires_at) : "Never")],
            ["Remark", ({ remark, warnings }) => [remark || NONE, warningNotices(warnings)]],
            ["Actions", ({ name }) => html`
            <${DeleteButton} needs="operator" label="Unmute" done="Unmuted" path="alert-mutes/${
              segment(name)
            }" what=${name}
              effect="The open alerts that it has held back are raised now." />`, "actions"],
          ],
        }))
      }
    <//>`;
}
