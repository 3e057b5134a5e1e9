// Imports a sheet of devices. The node reads the file, so the preview shows exactly what an import does.

import { query, reload } from "../../api/http.js";
import { ONCE, useLoad } from "../../api/polling.js";
import { href } from "../../router.js";
import { Fields } from "../../ui/fields.js";
import { findingNotices } from "../../ui/findings.js";
import { SubmitRow, TYPING_PAUSE_MS, useSubmit } from "../../ui/form.js";
import { number, plural } from "../../ui/format.js";
import { Button, Card, ErrorNotice, facts, Meter, Notice, Page } from "../../ui/parts.js";
import { html, useEffect, useRef, useState } from "../../ui/preact.js";
import { Columns, Errors } from "./sheet_tables.js";
import { checkAll, importAll } from "./sheet_upload.js";

const FILE_BYTES_MAX = 48 * 1024 * 1024;

/** @typedef {import("./sheet_upload.js").Sheet} Sheet */
/** @typedef {import("./sheet_upload.js").Totals} Totals */
/** @typedef {import("./sheet_tables.js").Choices} Choices */

/** @type {Field[]} */
const FIELDS = [
  {
    name: "sheet",
    label: "Sheet",
    type: "file",
    hint:
      "A CSV, .xlsx or .ods file with one row per device: its client id, and perhaps a user name, a password or labels.",
  },
  {
    name: "fleet",
    label: "Fleet",
    placeholder: "meters",
    hint: "The devices join this fleet, which is created if necessary. You can then take its roll call and set alerts.",
  },
];

/**
 * Returns the options that matter for this sheet.
 * @param {Api.SheetCheck} check
 * @returns {Field[]}
 */
function optionFields({ columns, existing_devices, deleted_users }) {
  const hasLogins = columns.some(({ kind }) => kind === "username" || kind === "password");
  /** @type {[boolean, string, string][]} */
  const options = [
    [existing_devices > 0, "replace_labels", "Remove the stored labels that the sheet omits"],
    [!hasLogins, "generate_keys", "Generate keys for new devices without one"],
    [deleted_users > 0, "recreate_users", `Create ${plural(deleted_users, "deleted user")} again`],
  ];

  return options.filter(([applies]) => applies).map(([, name, label]) => ({ name, label, type: "checkbox" }));
}

/**
 * @param {Values} values
 * @param {Choices} choices
 * @param {Api.SheetColumn[]} [columns] those of them that are still unknown are skipped
 * @returns {Params}
 */
function parameters(values, choices, columns = []) {
  /** @type {(wanted: string) => string[]} */
  const chosen = (wanted) => Object.entries(choices).filter(([, { kind }]) => kind === wanted).map(([at]) => `#${at}`);
  const undecided = columns.filter(({ kind }) => kind === "unknown").map((column) => `#${column.number}`);

  // The header is found by the name of this column.
  const id = Object.values(choices).find(({ kind }) => kind === "client_id");

  return {
    id_column: id?.name,
    username_column: chosen("username")[0],
    password_column: chosen("password")[0],
    enabled_column: chosen("enabled")[0],
    unknown: "label",
    labels: chosen("label").join(","),
    skip: [...chosen("skipped"), ...undecided].join(","),
    fleet: values.fleet?.trim(),
    keyless: String(!values.generate_keys),
    merge: String(!values.replace_labels),
    recreate_users: String(Boolean(values.recreate_users)),
  };
}

/** @param {Api.SheetCheck} check */
function summary({ devices, existing_devices, users, existing_users }) {
  const logins = users
    ? ` ${plural(users - existing_users, "user")} to create, ${number(existing_users)} existing.`
    : "";
  return `${plural(devices - existing_devices, "device")} to create, ${number(existing_devices)} existing.${logins}`;
}

/** @param {{ totals: Totals, onRestart: () => void }} props */
function Result({ totals: { identities, users, fleet, warnings }, onRestart }) {
  /** @type {(counts: Api.Imported) => string | null} */
  const describe = ({ created, updated, unchanged }) =>
    created + updated + unchanged
      ? `${number(created)} created, ${number(updated)} updated, ${number(unchanged)} unchanged`
      : null;
  const link = fleet
    ? html`<a href="${href("fleets", fleet)}/roll-call">Open the roll call of ${fleet}</a>`
    : html`<a href=${href("identities")}>Show the device identities</a>`;

  return html`
    <${Card} title="The import is complete">
      <div role="status">${facts([["Devices", describe(identities) ?? "None"], ["Users", describe(users)]])}</div>
      ${[...warnings].map((warning) => html`<${Notice} tone="warn">Warning: ${warning}.<//>`)}
      <div class="row spread"><b>${link}</b><${Button} onClick=${onRestart}>Import another sheet<//></div>
    <//>`;
}

/**
 * Keeps a copy of the chosen file, so that all requests get the same bytes even if the user saves it again.
 * @param {{ file?: File, chosenAt: number } | undefined} chosen
 */
function useSheet(chosen) {
  const file = chosen?.file;
  const copy = useRef(/** @type {Sheet | null} */ (null));

  return useLoad(file ? String(chosen.chosenAt) : null, async () => {
    if (!file) throw new Error("Choose a file.");
    if (file.size > FILE_BYTES_MAX) throw new Error("This file is too large: the limit is 48 MiB.");

    if (copy.current?.chosenAt !== chosen.chosenAt) {
      copy.current = { name: file.name, blob: new Blob([await file.arrayBuffer()]), chosenAt: chosen.chosenAt };
    }
    return copy.current;
  }, ONCE);
}

/** @param {{ sheet: Sheet, values: Values, onChange: (values: Values) => void, onDone: (totals: Totals) => void }} props */
function Preview({ sheet, values, onChange, onDone }) {
  const [choices, setChoices] = useState(/** @type {Choices} */ ({}));
  const [imported, setImported] = useState(/** @type {number | null} */ (null));
  const leaving = useRef(new AbortController());
  useEffect(() => () => leaving.current.abort(), []);

  const params = parameters(values, choices);
  /** @type {Loaded<Api.SheetCheck>} */
  const checked = useLoad(query(params), async (signal) => {
    await new Promise((resolve) => setTimeout(resolve, TYPING_PAUSE_MS));
    return checkAll(sheet, params, signal);
  }, ONCE);

  // The last result stays during a new check, so that a control keeps the focus.
  const last = useRef(checked.last);
  last.current = checked.last ?? last.current;
  const check = last.current;
  const isReady = Boolean(checked.last && !checked.last.errors.length);

  const warnings = check?.plan.findings.filter(({ severity }) => severity !== "note") ?? [];
  const [accepted, setAccepted] = useState("");
  const isHarmful = warnings.some((finding) => finding.needs_consent);
  const isAccepted = accepted === check?.plan.confirm;
  const consent = isHarmful && html`
    <${Fields} fields=${[{ name: "accept", label: "I accept these effects", type: "checkbox", required: true }]}
      values=${{ accept: isAccepted }}
      onChange=${(/** @type {Values} */ { accept }) => setAccepted(accept ? String(check?.plan.confirm) : "")} />`;

  const form = useSubmit(async () => {
    if (!isReady) throw new Error("Wait until the sheet is checked, and correct its errors.");
    if (isHarmful && !isAccepted) throw new Error("Accept the effects above, or correct the sheet.");

    const totals = await importAll(
      sheet,
      { ...parameters(values, choices, check?.columns), confirm: check?.plan.confirm },
      leaving.current.signal,
      setImported,
    ).catch((error) => {
      // The next attempt needs a new plan, because the state has changed or a part is imported.
      reload();
      throw error;
    });
    onDone(totals);
    reload();
  });

  const failure = Boolean(checked.error) && html`
    <${ErrorNotice} error=${checked.error} />
    <div class="row"><${Button} onClick=${reload}>Check again<//></div>`;
  if (!check) return failure || html`<p class="empty loading">Checking the sheet…</p>`;

  const progress = imported !== null && html`
    <${Meter} label="Imported devices" value=${imported} max=${check.devices} />
    <p role="status">${number(imported)} of ${plural(check.devices, "device")} imported. ${
      form.busy ? "Keep this page open." : "The import was interrupted, and it is safe to repeat."
    }</p>`;

  return html`
    ${failure}
    ${check.errors.length > 0 && html`<${Errors} errors=${check.errors} />`}
    ${
      check.columns.length > 0 && html`
      <${Card} title="Preview of ${sheet.name}">
        <div inert=${form.busy}><${Columns} columns=${check.columns} choices=${choices} onChange=${setChoices} /></div>
        <form class="stack" onSubmit=${form.submit}>
          ${check.warnings.map((warning) => html`<${Notice} tone="warn">Warning: ${warning}.<//>`)}
          ${findingNotices(warnings)}
          <${Fields} fields=${optionFields(check)} values=${values} onChange=${onChange} />
          ${consent}
          ${progress || (!check.errors.length && html`<p role="status">${summary(check)}</p>`)}
          ${
            isReady && html`<${SubmitRow} ...${form} label="Import ${plural(check.devices, "device")}" needs="admin" />`
          }
        </form>
      <//>`
    }`;
}

/** @param {Route} route */
export function ImportSheet({ params }) {
  const [values, setValues] = useState(/** @type {Values} */ ({ fleet: params.fleet }));
  const [totals, setTotals] = useState(/** @type {Totals | null} */ (null));
  const { last: sheet, error } = useSheet(values.sheet);

  const restart = () => {
    setValues({ fleet: values.fleet });
    setTotals(null);
  };

  // Otherwise the browser reports no change when the user chooses the corrected file.
  const forgetFile = (/** @type {any} */ { target }) => {
    if (target.type === "file") target.value = "";
  };

  let content = html`
    <${Card}>
      <form class="stack" onClick=${forgetFile} onSubmit=${(event) => event.preventDefault()}>
        <${Fields} fields=${FIELDS} values=${values} onChange=${setValues} />
        <${ErrorNotice} error=${error} />
      </form>
    <//>
    ${
      sheet
      && html`<${Preview} key=${sheet.chosenAt} sheet=${sheet} values=${values} onChange=${setValues} onDone=${setTotals} />`
    }`;
  if (totals) content = html`<${Result} totals=${totals} onRestart=${restart} />`;

  return html`
    <${Page} title="Import devices" intro="One sheet creates the devices, their users and their labels. Nothing changes until you confirm the preview.">
      ${content}
    <//>`;
}
