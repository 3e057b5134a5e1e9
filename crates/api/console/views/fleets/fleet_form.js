// The form that creates or edits a fleet.

import { CREATE_ONLY, readForUpdate, request, segment } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { splitLines } from "../../ui/fields.js";
import { showSavedWarnings } from "../integration/warnings.js";

/** @type {(fleet: Api.Fleet) => string[]} */
export const propertyLines = (fleet) =>
  Object.entries(fleet.properties ?? {}).map(([name, value]) => `${name}=${value}`);

/** @param {string} text */
function parseProperties(text) {
  /** @type {Map<string, string>} */
  const properties = new Map();
  for (const line of splitLines(text)) {
    const [name, ...value] = line.split("=");
    if (value.length === 0) throw new Error(`Write the property "${line}" as name=value.`);
    if (properties.has(name)) {
      throw new Error(`The property "${name}" is given twice. Create one fleet for each value.`);
    }
    properties.set(name, value.join("="));
  }
  return Object.fromEntries(properties);
}

/** @param {string} [existing] */
export async function editFleet(existing) {
  /** @type {{ value: Api.Fleet, headers: Record<string, string> }} */
  const { value, headers } = existing
    ? await readForUpdate(`fleets/${segment(existing)}`)
    : { value: {}, headers: CREATE_ONLY };
  const initial = {
    ...value,
    client_ids: value.client_ids?.join("\n"),
    usernames: value.usernames?.join("\n"),
    properties: propertyLines(value).join("\n"),
  };
  showForm({
    title: existing ? `Edit fleet ${existing}` : "Create fleet",
    intro: "Select devices by client id, user or property. If you fill in several, a device must match each of them.",
    fields: [
      { name: "name", label: "Name", required: true, disabled: Boolean(existing) },
      {
        name: "client_ids",
        label: "Client ids",
        type: "textarea",
        rows: 2,
        hint: "One pattern per line, such as truck-*. * and ? are wildcards.",
      },
      { name: "usernames", label: "Users", type: "textarea", rows: 2, hint: "One pattern per line." },
      {
        name: "properties",
        label: "Identity properties",
        type: "textarea",
        rows: 2,
        hint: "One name=value per line. A device must have all of them.",
      },
      { name: "remark", label: "Remark" },
    ],
    initial,
    async submit({ name, client_ids, usernames, properties: text, remark }) {
      // A stored name may contain "=", which the text cannot express.
      const properties = text === initial.properties ? value.properties : parseProperties(text);
      const body = { client_ids: splitLines(client_ids), usernames: splitLines(usernames), properties, remark };
      const saved = await request(`fleets/${segment(name)}`, { method: "PUT", headers, body });
      showSavedWarnings(`fleet ${name}`, saved.warnings);
      return `Saved fleet ${name}.`;
    },
  });
}
