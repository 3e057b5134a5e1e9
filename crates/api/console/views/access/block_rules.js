// Block rules, which lock out client ids, users or addresses.

import { CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { useQuery } from "../../api/polling.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { EXPIRY_FIELD, optionalNumber, splitLines } from "../../ui/fields.js";
import { NONE, time, words } from "../../ui/format.js";
import { Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

/** @param {string} [existing] */
async function edit(existing) {
  /** @type {{ value: Partial<Api.BlockRule> & Pick<Api.BlockRule, "excludes">, headers: Record<string, string> }} */
  const { value, headers } = existing
    ? await readForUpdate(`block-rules/${segment(existing)}`)
    : { value: { kind: "client_id", excludes: [] }, headers: CREATE_ONLY };
  /** @type {[string, string][]} */
  const unchanged = value.expires_at ? [["keep", time(value.expires_at)]] : [];
  showForm({
    title: existing ? `Edit block rule ${existing}` : "Create block rule",
    intro: "Matching clients are disconnected at once, and cannot connect again.",
    fields: [
      { name: "name", label: "Name", required: true, disabled: Boolean(existing) },
      {
        name: "kind",
        label: "Match by",
        type: "select",
        options: [["client_id", "Client id"], ["username", "User"], ["address", "Address"]],
      },
      {
        name: "include",
        label: "Pattern",
        required: true,
        hint: "* and ? are wildcards. An address may be a CIDR block.",
      },
      { name: "excludes", label: "Exceptions", type: "textarea", hint: "One pattern per line." },
      { ...EXPIRY_FIELD, options: [...unchanged, ...(EXPIRY_FIELD.options ?? [])] },
      { name: "remark", label: "Remark" },
    ],
    initial: { ...value, excludes: value.excludes.join("\n"), expires_in_s: value.expires_at ? "keep" : "" },
    async submit({ name, kind, include, excludes, expires_in_s, remark }) {
      /** @type {Partial<Api.GivenBlockRule>} */
      const expiry = expires_in_s === "keep"
        ? { expires_at: value.expires_at }
        : { expires_in_s: optionalNumber(expires_in_s) };
      await request(`block-rules/${segment(name)}`, {
        method: "PUT",
        headers,
        body: { kind, include, excludes: splitLines(excludes), remark, ...expiry },
      });
      return `Saved block rule ${name}.`;
    },
  });
}

export function BlockRules() {
  const loaded = useQuery("block-rules");
  return html`
    <${Page} title="Block rules" intro="A block rule overrides all policies." actions=${html`<${Button} needs="operator" kind="primary" onClick=${() =>
      edit()}>Create block rule<//>`}>
      <${Card}>
        ${
          whenLoaded(loaded, ({ block_rules }) => table(block_rules, {
            label: "Block rules",
            empty: "No block rules.",
            key: ({ name }) => name,
            columns: [
              ["Name", ({ name }) => name],
              ["Blocks", ({ kind, include }) => html`${words(kind)} ${code(include)}`],
              ["Exceptions", ({ excludes }) => code(excludes.join(", "))],
              ["Expires", ({ expires_at }) => (expires_at ? time(expires_at) : "Never")],
              ["Remark", ({ remark }) => remark || NONE],
              ["Actions", ({ name }) => html`
              <${Button} needs="operator" aria-label="Edit block rule ${name}" onClick=${() => edit(name)}>Edit<//>
              <${DeleteButton} needs="operator" path="block-rules/${
                segment(name)
              }" what="block rule ${name}" effect="The clients that it blocks can connect again." />`, "actions"],
            ],
          }))
        }
      <//>
    <//>`;
}
