// Highlights SQL. Only the node parses a statement and decides whether it is valid.

import { html } from "./preact.js";

const KEYWORDS =
  "AND AS BETWEEN CASE DO ELSE END ESCAPE FALSE FOREACH FROM IN INCASE IS LIKE NOT NULL OR SELECT THEN TRUE WHEN WHERE";
const PLAIN_STRING = /'[^']*'?|"[^"]*"?|`[^`]*`?/;
/** Only the dialect `aws` has backslash escapes. */
const ESCAPED_STRING = /'(?:\\.|[^'])*'?|"(?:\\.|[^"])*"?|`(?:\\.|[^`])*`?/;

/** The first kind that matches applies, and the last matches any character. */
const tokenPattern = (/** @type {RegExp} */ string) =>
  new RegExp(
    Object.entries({
      comment: /(?:--|##)[^\n]*|\/\*.*?(?:\*\/|$)/,
      string,
      number: /\d+(?:\.\d+)?(?:e[+-]?\d+)?/,
      keyword: new RegExp(`(?<!\\.)(?:${KEYWORDS.replaceAll(" ", "|")})\\b`),
      function: /\w+(?=\()/,
      plain: /\w+|\s+|./,
    }).map(([kind, { source }]) => `(?<${kind}>${source})`).join("|"),
    "gisu",
  );

/**
 * @param {string} sql
 * @param {string | null} [dialect]
 * @param {number} [errorOffset] marks the token at this index of `sql`
 */
export function highlightSql(sql, dialect, errorOffset = -1) {
  return [...sql.matchAll(tokenPattern(dialect === "aws" ? ESCAPED_STRING : PLAIN_STRING))].map(
    ({ 0: text, index, groups = {} }) => {
      if (index <= errorOffset && errorOffset < index + text.length) return html`<mark>${text}</mark>`;
      return groups.plain
        ? text
        : html`<span class="sql-${Object.keys(groups).find((kind) => groups[kind])}">${text}</span>`;
    },
  );
}
