// Device identities: the properties and keys of each client id.

import { similarDeviceIds } from "../../api/devices.js";
import { CREATE_ONLY, dryRun, query, readForUpdate, request, segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { DeleteButton, showDetails, showForm } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { time } from "../../ui/format.js";
import { noMatch } from "../../ui/no_match.js";
import { badge, Button, Card, clientLink, code, Page } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable } from "../../ui/table.js";
import { parseProperties } from "../messages/publish_form.js";

/** @type {(identity: Api.DeviceIdentity) => string} */
const propertyLines = ({ properties }) => properties.map(({ name, value }) => `${name}=${value}`).join("\n");

/** @param {Api.DeviceIdentity} identity */
function showKeys({ client_id, primary_key, secondary_key, warnings = [] }) {
  showDetails(
    `Keys of ${client_id}`,
    html`${warnings.map((warning) => html`<p role="alert">${warning}</p>`)}
    <p>Primary key</p><pre class="secret">${primary_key ?? "none"}</pre><p>Secondary key</p><pre class="secret">${
      secondary_key ?? "none"
    }</pre>`,
  );
}

/**
 * @param {Values} values
 * @param {Api.DeviceIdentity} [stored]
 * @returns {Api.GivenIdentity}
 */
function toBody({ enabled, properties, keyless, regenerate, primary_key, secondary_key }, stored) {
  const needsKeys = stored?.keyless && !keyless && !primary_key && !secondary_key;
  return {
    enabled,
    properties: stored && properties === propertyLines(stored) ? undefined : parseProperties(properties),
    keyless: keyless || undefined,
    regenerate: needsKeys ? ["primary_key", "secondary_key"] : regenerate,
    primary_key: primary_key || undefined,
    secondary_key: secondary_key || undefined,
  };
}

/** @param {string} [existing] */
async function edit(existing) {
  const { value: identity, headers } = existing
    ? await readForUpdate(`device-identities/${segment(existing)}`)
    : { value: undefined, headers: CREATE_ONLY };

  const initial = identity ? { ...identity, properties: propertyLines(identity) } : { enabled: true, properties: "" };
  const hint = `In Base64. Leave empty to ${identity ? "keep the key" : "generate one"}.`;
  /** @type {Field[]} */
  const rotation = identity
    ? [{
      name: "regenerate",
      label: "Generate a new",
      type: "checks",
      options: [["primary_key", "Primary key"], ["secondary_key", "Secondary key"]],
    }]
    : [];
  showForm({
    title: identity ? `Edit identity ${identity.client_id}` : "Create device identity",
    fields: [
      { name: "client_id", label: "Client id", required: true, disabled: Boolean(identity) },
      { name: "enabled", label: "Enabled", type: "checkbox", hint: "Disabling an identity disconnects its device." },
      {
        name: "properties",
        label: "Properties",
        type: "textarea",
        hint:
          "One name=value per line. Fleets select by them, and they are added to the messages of a device with a token.",
      },
      {
        name: "keyless",
        label: "No keys",
        type: "checkbox",
        hint: "For a device with a password or a certificate, which keys can lock out. Existing keys are deleted.",
      },
      ...rotation,
      { name: "primary_key", label: "Primary key", hint, advanced: true },
      { name: "secondary_key", label: "Secondary key", hint, advanced: true },
    ],
    initial,
    plan: (values) =>
      dryRun(`device-identities/${segment(values.client_id)}`, {
        method: "PUT",
        headers,
        body: toBody(values, identity),
      }),
    async submit(values, confirm) {
      const saved = await request(`device-identities/${segment(values.client_id)}${query({ confirm })}`, {
        method: "PUT",
        headers,
        body: toBody(values, identity),
      });

      if (!saved.keyless && (!identity || identity.keyless || values.regenerate?.length)) showKeys(saved);
      return `Saved identity ${values.client_id}.`;
    },
  });
}

/** @param {Route} route */
export function Identities({ params }) {
  const pages = useList("device-identities", { field: "device_identities", params: { prefix: params.prefix } });
  return html`
    <${Page} title="Device identities" intro="An identity labels a device. With keys and the authenticator device_secret, the device also signs its own tokens."
      actions=${html`<${Button} needs="admin" kind="primary" onClick=${() => edit()}>Create identity<//>`}>
      <${Card}>
        <${Filters} fields=${[{ name: "prefix", label: "Client id starts with" }]} params=${params} />
        ${
          pagedTable(pages, {
            label: "Device identities",
            empty: noMatch("No identities match.", { prefix: similarDeviceIds }),
            key: ({ client_id }) => client_id,
            columns: [
              ["Client id", ({ client_id }) => clientLink(client_id)],
              ["State", ({ enabled }) => (enabled ? badge("good", "Enabled") : badge("plain", "Disabled"))],
              ["Properties", (one) => code(propertyLines(one))],
              ["Created", ({ created_at }) => time(created_at), "nowrap"],
              [
                "Actions",
                (one) => html`
              ${
                one.keyless
                  ? badge("plain", "No keys")
                  : html`<${Button} needs="admin" aria-label="Keys of ${one.client_id}" onClick=${() =>
                    request(`device-keys/${segment(one.client_id)}`).then(showKeys)}>Keys<//>`
              }
              <${Button} needs="admin" aria-label="Edit identity ${one.client_id}" onClick=${() =>
                edit(one.client_id)}>Edit<//>
              <${DeleteButton} path="device-identities/${
                segment(one.client_id)
              }" what="identity ${one.client_id}" effect="The device is disconnected, and its keys are deleted permanently." />`,
                "actions",
              ],
            ],
          })
        }
      <//>
    <//>`;
}
