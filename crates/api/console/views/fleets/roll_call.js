// The roll call of a fleet or a sheet: how many devices are online, and what is known about each of the others.

import { query, request, segment, send } from "../../api/http.js";
import { readJson } from "../../api/json.js";
import { usePages } from "../../api/paging.js";
import { isStale, ONCE, useLoad, useQuery, useQueryIf } from "../../api/polling.js";
import { navigate } from "../../router.js";
import { ago, disconnectReason, NONE, number, plural, time, words } from "../../ui/format.js";
import { MissingResource, noMatch, unknownParam } from "../../ui/no_match.js";
import { badge, Button, Card, clientLink, Empty, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { stateBar } from "../../ui/state_bar.js";
import { pagedTable, table } from "../../ui/table.js";
import { exportCsv, readRollCall, rollCallHref, SCAN_MS } from "./roll_call_source.js";

/** @typedef {import("./roll_call_source.js").Roster} Roster */
/** @typedef {import("./roll_call_source.js").Selection} Selection */

const MISTAKES_SHOWN = 5;
const INTRO = "Which devices are online, and why the others are not.";

/** @type {(row: { rejection?: Api.LastRejection | null }) => Html} */
const rejectionCell = ({ rejection }) =>
  rejection ? html`${badge("bad", words(rejection.reason))} <small>${ago(rejection.at)}</small>` : NONE;

/** @type {(device: Api.MissingDevice) => Html} */
function labelsCell({ labels }) {
  const pairs = Object.entries(labels).map(([name, value]) => html`<code>${name}=${value}</code>`);
  return pairs.length ? html`<div class="row">${pairs}</div>` : NONE;
}

/** @type {import("../../ui/table.js").Column<Api.MissingDevice>[]} */
const COLUMNS = [
  ["Client id", ({ client_id }) => clientLink(client_id)],
  ["Status", ({ state }) => badge(state === "offline" ? "bad" : "warn", words(state)), "nowrap"],
  ["Last seen", ({ last_seen }) => html`<span title=${time(last_seen)}>${ago(last_seen)}</span>`, "nowrap"],
  ["Disconnect reason", ({ reason }) => (reason ? disconnectReason(reason) : NONE)],
  ["Rejected (best effort)", rejectionCell],
  ["Labels", labelsCell],
];

/** @param {Api.RollCall} report */
function summaryCard(report) {
  const { summary, devices, offline, never_connected, unanswered } = report;
  const hasRejections = report.categories.some(({ best_effort }) => best_effort);
  const exact = `Exact: ${number(report.online)} online, ${number(offline)} offline and ${
    number(never_connected)
  } never connected.`;

  return html`
    <${Card} title=${summary} id="summary">
      ${devices > 0 && stateBar(report)}
      ${
        hasRejections
        && html`<small>${exact} Rejections are best effort: nodes keep only recent ones, until they restart.</small>`
      }
      ${
        unanswered.length > 0
        && html`<${Notice} tone="warn">The rejections of ${
          unanswered.join(", ")
        } are unknown. The counts are still exact.<//>`
      }
    <//>`;
}

/** @param {Api.RollCall} report */
function userCard({ missing_users, never_connected_users }) {
  const more = never_connected_users > missing_users.length && " The export lists all of them.";

  return html`
    <${Card} title="Users that never connected" id="missing-users">
      <p class="soft">The fleet selects ${plural(never_connected_users, "user")} without a device.${more}</p>
      ${
        table(missing_users, {
          label: "Users that never connected",
          empty: "",
          key: ({ username }) => username,
          columns: [["User", ({ username }) => username], ["Rejected (best effort)", rejectionCell]],
        })
      }
    <//>`;
}

/** @type {(fleet: string, selection: Selection) => Html} */
function noDevices(fleet, { label, value }) {
  if (!value) return "There are no devices.";

  /** @type {import("../../ui/no_match.js").Candidates} */
  const values = async (_text, signal) => {
    const counts = await request(`fleets/${segment(fleet)}/label-counts${query({ label })}`, { signal });
    return counts.values.flatMap((count) => count.value ?? []);
  };
  return noMatch(`No device has ${label}=${value}.`, { value: values });
}

/** @param {{ roster: Roster, selection: Selection }} props */
function Result({ roster, selection }) {
  // The summary comes with each page, so that both show the same moment.
  const [summary, setSummary] = useState(/** @type {Loaded<Api.RollCall>} */ ({}));
  const pages = usePages("missing", async (after, limit, signal) => {
    const found = await readRollCall(roster, { ...selection, after, limit }, signal);
    setSummary({ last: found, loadedAt: Date.now() });
    return { items: found.missing, next: found.next };
  }, SCAN_MS);

  // The summary stays while the next page loads.
  const report = summary.last;
  const loaded = { ...summary, data: isStale(pages) ? undefined : report };
  const exportButton = html`<${Button} onClick=${() => exportCsv(roster, selection)}>Export CSV<//>`;
  const empty = report?.devices === 0 ? noDevices(roster.name, selection) : "No device is missing.";

  return html`
    ${report && whenLoaded(loaded, summaryCard)}
    <${Card} title="Missing devices" id="missing" actions=${exportButton}>
      ${pagedTable(pages, { label: "Missing devices", empty, key: ({ client_id }) => client_id, columns: COLUMNS })}
    <//>
    ${report && report.never_connected_users > 0 && whenLoaded(loaded, userCard)}`;
}

/** @type {(error: Api.SheetError) => string} */
function describeMistake({ rows, message }) {
  if (rows.length === 0) return message;
  return `Row ${rows[0]}${rows.length > 1 ? ` and ${number(rows.length - 1)} more` : ""}: ${message}`;
}

/** @param {{ file: File }} props */
function SheetResult({ file }) {
  const [idColumn, setIdColumn] = useState("");

  /** @type {(signal: AbortSignal) => Promise<Api.SheetPreview>} */
  const preview = async (signal) =>
    readJson(
      await send(`device-sheets/preview${query({ id_column: idColumn })}`, { method: "POST", body: file, signal }),
    );

  return whenLoaded(useLoad(`sheet:${idColumn}`, preview, ONCE), ({ columns, client_ids, errors }) => {
    const lines = errors.map((error) => html`<p>${describeMistake(error)}</p>`);
    const further = lines.splice(MISTAKES_SHOWN);
    const mistakes = [
      lines,
      further.length > 0
      && html`<details><summary>${plural(further.length, "further mistake")}</summary>${further}</details>`,
    ];

    const chosen = columns.find(({ kind }) => kind === "client_id")?.name ?? "";
    const choice = columns.length > 1 && html`
      <div class="row">
        <select aria-label="Column of the client ids" value=${chosen}
          onChange=${(/** @type {any} */ event) => setIdColumn(event.target.value)}>
          <option value="" disabled>Choose the column of the client ids</option>
          ${columns.map(({ name }) => html`<option value=${name}>Client ids in ${name}</option>`)}
        </select>
      </div>`;

    if (client_ids.length === 0) {
      return html`<${Notice} tone="bad"><b>The sheet has no client ids.</b>${mistakes}<//>${choice}`;
    }

    return html`
      ${choice}
      ${
        errors.length > 0
        && html`<${Notice} tone="warn"><b>The sheet has mistakes, so the roll call may omit rows.</b>${mistakes}<//>`
      }
      <${Result} roster=${{ name: file.name, clientIds: client_ids }} selection=${{}} />`;
  });
}

/**
 * Without a name, it offers the choice of a fleet or a sheet.
 * @param {Pick<Route, "name" | "params">} route
 */
export function RollCall({ name, params }) {
  const loadedFleets = useQuery("fleets");
  const fleets = loadedFleets.last?.items ?? [];
  const [sheet, setSheet] = useState(/** @type {{ file: File, serial: number } | null} */ (null));

  const chooseSheet = (/** @type {any} */ event) => {
    const [file] = event.target.files;
    if (file) setSheet({ file, serial: (sheet?.serial ?? 0) + 1 });
    // The same file can be chosen again after an edit.
    event.target.value = "";
  };
  const chooseFleet = (/** @type {any} */ event) => {
    setSheet(null);
    navigate(rollCallHref(event.target.value));
  };
  const sources = html`
    <div class="row">
      <select aria-label="Fleet" value=${sheet ? "" : name} onChange=${chooseFleet}>
        <option value="" disabled>Choose a fleet</option>
        ${fleets.map((fleet) => html`<option value=${fleet.name}>${fleet.name}</option>`)}
      </select>
      <${Button} onClick=${() => document.getElementById("sheet")?.click()}>Choose a sheet<//>
      <input id="sheet" name="sheet" type="file" hidden onChange=${chooseSheet} />
    </div>`;

  const { label } = params;
  const value = params.lacking ? "" : params.value;
  const selection = label && value !== undefined ? { label, value } : {};
  const labels = useQueryIf(Boolean(name && label), `fleets/${segment(name)}/labels`, SCAN_MS).last?.labels;
  if (name && !sheet && loadedFleets.data?.items.every((fleet) => fleet.name !== name)) {
    return html`<${MissingResource} kind="fleets" noun="fleet" name=${name} />`;
  }

  const filter = selection.label && html`
    <${Notice}><p>Only devices ${value ? `with ${label}=${value}` : `without the label ${label}`}. <a href=${
      rollCallHref(name)
    }>Show all</a></p><//>`;

  let content = html`<${Card}><${Empty}>Choose a fleet, or a CSV, .xlsx or .ods file with client ids.<//><//>`;
  if (name) {
    content = html`${filter}${unknownParam("label", "label", labels)}<${Result} key=${
      JSON.stringify(selection)
    } roster=${{ name }} selection=${selection} />`;
  }
  if (sheet) content = html`<${SheetResult} key=${sheet.serial} file=${sheet.file} />`;

  const subject = sheet?.file.name ?? name;
  const parent = name && !sheet ? [`fleets/${segment(name)}`, "Fleet overview"] : undefined;
  return html`
    <${Page} title=${
      subject ? `Roll call: ${subject}` : "Roll call"
    } parent=${parent} intro=${INTRO} actions=${sources}>
      ${content}
    <//>`;
}
