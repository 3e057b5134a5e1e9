// The settings in force on a node.

import { query } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { href } from "../../router.js";
import { Filters } from "../../ui/form.js";
import { noMatch } from "../../ui/no_match.js";
import { badge, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

/** @type {(search: string) => Html} */
export const settingsLink = (search) =>
  can("admin") && html`<a class="button" href=${href("settings", "", { search })}>Settings</a>`;

/** @param {Api.NodeSetting} setting */
function valueCell({ value, ignored }) {
  if (!ignored) return code(value);

  const advice = `Set by ${ignored.origin}. ${ignored.remedy.replaceAll("`", "")}`;
  return html`
    ${code(value)}
    <div>${badge("warn", "No effect")} ${code(ignored.value)}</div>
    <div class="soft">${advice}</div>`;
}

/** @param {Route} route */
export function Settings({ params }) {
  return html`
    <${Page} title="Settings" intro="The values in force on a node, without secrets. To change one that a file or a variable sets, edit it there and restart the node.">
      <${SettingList} params=${params} />
    <//>`;
}

/** @param {Pick<Route, "params">} props */
function SettingList({ params }) {
  const cluster = useQuery("cluster").last;
  const loaded = useQuery(`settings${query({ node: params.node })}`);
  const search = (params.search ?? "").toLowerCase();
  const matches = (/** @type {Api.NodeSetting} */ { key, value, origin, description }) =>
    search
      ? `${key} ${value ?? ""} ${description}`.toLowerCase().includes(search)
      : params.show === "all" || origin !== "default";
  const fields = [
    { name: "search", label: "Search all settings" },
    {
      name: "node",
      label: "Node",
      type: "select",
      options: [["", "This node"], ...(cluster?.members ?? []).map(({ name }) => [name, name])],
    },
    ...(search
      ? []
      : [{
        name: "show",
        label: "Show",
        type: "select",
        options: [["", "Configured"], ["all", "All, with defaults"]],
      }]),
  ];
  return html`
    <${Card}>
      <${Filters} fields=${fields} params=${params} />
      ${
        whenLoaded(loaded, ({ node, settings }) => table(settings.filter(matches), {
          label: `Settings of ${node}`,
          empty: search
            ? noMatch("No setting matches.", { search: settings.map(({ key }) => key) })
            : "Every setting has its default.",
          columns: [
            [
              "Key",
              ({ key, description }) => html`${code(key)}<div class="soft">${description.replaceAll("`", "")}</div>`,
              "wide",
            ],
            ["Value", valueCell],
            ["Set by", ({ origin }) => (origin === "default"
              ? html`<span class="soft">Default</span>`
              : html`<span title=${origin}>${origin.split("/").at(-1)}</span>`), "nowrap"],
          ],
        }))
      }
    <//>`;
}
