// The kinds of resources that have no page of their own.

import { segment } from "../../api/http.js";
import { hasRole } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { DeleteButton } from "../../ui/dialog.js";
import { capitalize } from "../../ui/format.js";
import { Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { editResource } from "./resource_form.js";
import { warningNotices } from "./warnings.js";

const WITH_OWN_PAGE = [
  "rules",
  "sinks",
  "sources",
  "topic-metrics",
  "fleets",
  "alert-rules",
  "alert-mutes",
  "client-id-rules",
  "limits",
  "sso-providers",
];
/** The TDMQ-compatible API maintains this kind itself. */
const INTERNAL_KIND = "tdmq-attributes";
const SUMMARY_CHARS_MAX = 300;

/** @param {Values} resource */
function summary(resource) {
  // The spaces let a line break between values.
  const text = JSON.stringify({ ...resource, name: undefined, revision: undefined, warnings: undefined }, null, 1)
    .replace(/\n */g, " ");
  return code(text.length > SUMMARY_CHARS_MAX ? `${text.slice(0, SUMMARY_CHARS_MAX)}…` : text);
}

/** @param {Api.ResourceKindInfo & { kind: ResourcePath }} props */
function Kind({ kind, singular, description, write_role, count, count_max }) {
  /** @type {Loaded<{ items: ResponseOf<ResourcePath>["items"][number][] }>} */
  const loaded = useQuery(kind);
  const create = html`<${Button} needs=${write_role} disabled=${count >= count_max} onClick=${() =>
    editResource(kind)}>Create ${singular}<//>`;
  const effect = kind === "history"
    ? "All recorded messages and connections are deleted too."
    : "It stops applying on all nodes. This cannot be undone.";
  return html`
    <${Card} title=${
      capitalize(singular) + (count_max > 1 && !singular.endsWith("s") ? "s" : "")
    } id=${kind} actions=${create}>
      <p class="soft">${description}</p>
      ${
        whenLoaded(loaded, ({ items }) => table(items, {
          label: singular,
          empty: "None yet.",
          key: ({ name }) => name,
          columns: [
            ["Name", ({ name }) => name],
            ["Settings", (item) => [summary(item), warningNotices(item.warnings)], "wide"],
            ["Actions", ({ name }) => html`
            <${Button} needs=${write_role} aria-label="Edit ${singular} ${name}" onClick=${() =>
              editResource(kind, name)}>Edit<//>
            <${DeleteButton} needs=${write_role} path="${kind}/${
              segment(name)
            }" what="${singular} ${name}" effect=${effect} />`, "actions"],
          ],
        }))
      }
    <//>`;
}

export function Resources() {
  const loaded = useQuery("resource-kinds");
  const shown = (/** @type {Api.ResourceKindInfo} */ { kind, read_role }) =>
    !WITH_OWN_PAGE.includes(kind) && kind !== INTERNAL_KIND && hasRole(read_role);
  return html`
    <${Page} title="Other resources">${
      whenLoaded(
        loaded,
        ({ kinds }) => kinds.filter(shown).map((kind) => html`<${Kind} key=${kind.kind} ...${kind} />`),
      )
    }<//>`;
}
