// Shows the warnings of a resource: settings that are valid, but may not do what they appear to say.

import { showDetails } from "../../ui/dialog.js";
import { Notice } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/** @type {(warnings?: Api.ChangeFinding[]) => Html} */
export const warningNotices = (warnings = []) =>
  warnings.map(({ field, message }) => html`<${Notice} tone="warn">${field && `${field}: `}${message}<//>`);

/** @type {(what: string, warnings?: Api.ChangeFinding[]) => void} */
export function showSavedWarnings(what, warnings) {
  if (warnings?.length) showDetails(`Saved ${what} with warnings`, warningNotices(warnings));
}
