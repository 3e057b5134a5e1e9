// The tables of a sheet's preview: what each column becomes, and the rows with mistakes.

import { Card, code } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";

/**
 * The user's choices by column number, each with the column's name and what the node had made of it.
 * @typedef {Record<number, { kind: string, name: string, detected: Api.SheetColumn }>} Choices
 */

/** @type {Record<string, string>} */
const MEANINGS = {
  client_id: "Client id",
  username: "User name",
  password: "Password",
  primary_key: "Primary key",
  secondary_key: "Secondary key",
  enabled: "Enabled or disabled",
};
/** At most one column has each of these meanings. */
const CHOOSABLE = ["client_id", "username", "password", "enabled"];

/**
 * Joins consecutive row numbers, as in "2–4, 9".
 * @param {number[]} rows
 */
function ranges(rows) {
  /** @type {number[][]} */
  const runs = [];
  for (const row of rows) {
    const last = runs.at(-1);
    if (last?.[1] === row - 1) last[1] = row;
    else runs.push([row, row]);
  }

  return runs.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}

/** @param {{ column: Api.SheetColumn, choices: Choices, onChange: (choices: Choices) => void }} props */
function Becomes({ column, choices, onChange }) {
  const detected = choices[column.number]?.detected ?? column;
  const kind = choices[column.number]?.kind ?? (column.kind === "unknown" ? "skipped" : column.kind);
  const meanings = Object.keys(MEANINGS).filter((one) => CHOOSABLE.includes(one) || one === detected.kind);

  const choose = (/** @type {any} */ { target: { value } }) => {
    const others = Object.entries(choices).filter(([, other]) => other.kind !== value || !CHOOSABLE.includes(value));
    onChange({ ...Object.fromEntries(others), [column.number]: { kind: value, name: column.name, detected } });
  };

  return html`
    <select aria-label="What the column ${column.name || column.number} becomes" value=${kind} onChange=${choose}>
      ${meanings.map((one) => html`<option value=${one}>${MEANINGS[one]}</option>`)}
      ${detected.label && html`<option value="label">Label ${detected.label}</option>`}
      <option value="skipped">Skip</option>
    </select>`;
}

/** @param {{ columns: Api.SheetColumn[], choices: Choices, onChange: (choices: Choices) => void }} props */
export function Columns({ columns, choices, onChange }) {
  return table(columns, {
    label: "Columns",
    empty: "The file has no columns.",
    key: (column) => column.number,
    columns: [
      ["Column", ({ name, number }) => name || `Column ${number}`],
      [
        "Examples",
        ({ secret, examples }) => (secret ? html`<span class="soft">Hidden</span>` : code(examples.join(", "))),
      ],
      ["Becomes", (column) => html`<${Becomes} column=${column} choices=${choices} onChange=${onChange} />`],
    ],
  });
}

/** @param {{ errors: Api.SheetError[] }} props */
export function Errors({ errors }) {
  return html`
    <${Card} title="Mistakes">
      <p class="notice bad" role="alert">Nothing is imported until these are corrected. After you edit the sheet, choose it again.</p>
      ${
        table(errors, {
          label: "Mistakes",
          empty: "",
          columns: [
            ["Rows", ({ rows }) => ranges(rows) || "All"],
            ["Mistake", ({ message }) => message],
          ],
        })
      }
    <//>`;
}
