// The field for a rule's SQL: a transparent text area over a highlighted copy of its text, which also sets the height.

import { html } from "../../ui/preact.js";
import { highlightSql } from "../../ui/sql.js";

export const focusStatement = () => document.getElementById("statement")?.focus();

/** @param {{ sql: string, dialect?: string, error?: string, onChange: (sql: string) => void }} props */
export function StatementField({ sql, dialect, error, onChange }) {
  const problem = error ? locate(sql, error) : undefined;
  return html`
    <div class="field">
      <label for="statement">Statement</label>
      <div class="sql-editor">
        <pre aria-hidden="true">${highlightSql(sql, dialect, problem?.offset)}${"\n"}</pre>
        <textarea id="statement" name="sql" required autocomplete="off" autocapitalize="none" spellcheck=${false} aria-invalid=${
          Boolean(error)
        }
          aria-describedby="statement-note" value=${sql} onInput=${(event) => onChange(event.target.value)} />
      </div>
      <div id="statement-note" aria-live="polite">
        ${
          problem
            ? html`<p class="notice bad">${problem.text}</p>`
            : html`<small aria-live="off">The statement is checked as you type.</small>`
        }
      </div>
    </div>`;
}

/** @type {(sql: string, error: string) => { text: string, offset?: number }} */
function locate(sql, error) {
  const [, position, cause] = /^sql: at position (\d+): (.*?)(?:; the statement cannot be used)?$/s.exec(error) ?? [];
  if (!position) return { text: error };
  // The node counts code points from 1, whereas a string's indexes are UTF-16 units.
  const before = [...sql].slice(0, Number(position) - 1);
  const line = before.filter((character) => character === "\n").length + 1;
  const column = before.length - before.lastIndexOf("\n");
  // An incomplete statement has its last token marked.
  return {
    text: `Line ${line}, column ${column}: ${cause}`,
    offset: Math.min(before.join("").length, sql.trimEnd().length - 1),
  };
}
