// Certificate authorities, and the device certificates that they signed.

import { request, segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { useQuery } from "../../api/polling.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { date, words } from "../../ui/format.js";
import { Button, Card, clientLink, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { pagedTable, table } from "../../ui/table.js";
import { certificateState } from "./certificate_state.js";
import { RevocationLists } from "./revocation_lists.js";

/**
 * @typedef {object} Kind
 * @property {"certificate-authorities" | "certificates"} path
 * @property {string} noun
 * @property {Api.CertificateState[]} states
 * @property {Field & { name: keyof Api.GivenAuthority | keyof Api.GivenCertificate }} extra
 * @property {string} effect
 */
/** @typedef {Api.Certificate | Api.CertificateAuthority} Registered */

/** @type {Kind} */
const AUTHORITY = {
  path: "certificate-authorities",
  noun: "CA",
  states: ["ACTIVE", "INACTIVE"],
  extra: {
    name: "verification_certificate",
    label: "Verification certificate",
    type: "pem",
    advanced: true,
    hint: "Signed by the CA, with the cluster id as its common name.",
  },
  effect: "A CA can be deleted only when none of its certificates are registered.",
};
/** @type {Kind} */
const CERTIFICATE = {
  path: "certificates",
  noun: "certificate",
  states: ["ACTIVE", "INACTIVE", "REVOKED"],
  extra: { name: "client_id", label: "Client id", hint: "Optional." },
  effect: "The registration is deleted. To lock a device out permanently, revoke its certificate instead.",
};

/** @type {(states: string[]) => [string, string][]} */
const stateOptions = (states) => states.map((state) => [state, words(state)]);

/** @param {Kind} kind */
function registerButton({ path, noun, extra }) {
  const register = () => showForm({
    title: `Register ${noun}`,
    fields: [{ name: "certificate", label: "Certificate in PEM", type: "pem", rows: 8, required: true }, extra],
    label: "Register",
    async submit(values) {
      /** @type {Api.GivenAuthority & Api.GivenCertificate} */
      const body = { certificate: values.certificate, [extra.name]: values[extra.name] || undefined };
      const { common_name } = await request(path, { method: "POST", body });
      return `Registered ${noun} ${common_name}.`;
    },
  });
  return html`<${Button} needs="admin" onClick=${register}>Register ${noun}<//>`;
}

/**
 * @param {Kind} kind
 * @param {import("./certificate_state.js").Trust} trust
 * @returns {import("../../ui/table.js").Table<Registered>["columns"]}
 */
function stateColumns({ path, noun, states, effect }, trust) {
  const edit = (/** @type {Registered} */ { id, common_name, state }) => showForm({
    title: `Edit ${noun} ${common_name}`,
    intro: `Any state but Active closes the connections that depend on this ${noun}.${
      states.includes("REVOKED") ? " Revoking is permanent." : ""
    }`,
    fields: [{ name: "state", label: "State", type: "select", options: stateOptions(states) }],
    initial: { state: states.includes(state) ? state : "ACTIVE" },
    submit: (values) =>
      request(`${path}/${segment(id)}`, { method: "PUT", body: { state: values.state } }).then(() =>
        `Saved ${noun} ${common_name}.`
      ),
  });
  return [
    ["State", (one) => certificateState(one, trust)],
    ["Valid until", ({ not_after }) => date(not_after * 1000), "nowrap"],
    [
      "Actions",
      (one) => html`
      <${Button} needs="admin" aria-label="Edit ${noun} ${one.common_name}" disabled=${
        one.state === "REVOKED"
      } onClick=${() => edit(one)}>Edit<//>
      <${DeleteButton} path="${path}/${segment(one.id)}" what="${noun} ${one.common_name}" effect=${effect} />`,
      "actions",
    ],
  ];
}

/** @param {Route} route */
export function Certificates({ params }) {
  const authorities = useQuery("certificate-authorities");
  const lists = useQuery("revocation-lists");
  const trust = { authorities: authorities.data?.certificate_authorities };
  const pages = useList("certificates", {
    field: "certificates",
    params: { state: params.state, authority: params.authority },
  });
  const filters = [
    {
      name: "state",
      label: "Stored state",
      type: "select",
      options: [["", "All"], ...stateOptions([...CERTIFICATE.states, "PENDING_ACTIVATION"])],
    },
    {
      name: "authority",
      label: "CA",
      type: "select",
      options: [
        ["", "All"],
        ...(authorities.last?.certificate_authorities ?? []).map((one) => [one.id, one.common_name]),
      ],
    },
  ];
  return html`
    <${Page} title="Certificates">
      <${Card} title="Certificate authorities" actions=${registerButton(AUTHORITY)}>
        ${
          whenLoaded(authorities, (data) => table(data.certificate_authorities, {
            label: "Certificate authorities",
            empty: "No CAs are registered.",
            key: ({ id }) => id,
            columns: [
              ["Common name", (one) => one.common_name],
              ["SHA-256", ({ id }) => code(id)],
              ...stateColumns(AUTHORITY, trust),
            ],
          }))
        }
      <//>
      <${RevocationLists} lists=${lists} />
      <${Card} title="Device certificates" id="certificates" actions=${registerButton(CERTIFICATE)}>
        <${Filters} fields=${filters} params=${params} />
        ${
          pagedTable(pages, {
            label: "Device certificates",
            empty: "No certificates match.",
            key: ({ id }) => id,
            columns: [
              ["Common name", (one) => one.common_name],
              ["Client id", (one) => clientLink(one.client_id)],
              ["Serial", (one) => code(one.serial)],
              ...stateColumns(CERTIFICATE, trust),
            ],
          })
        }
      <//>
    <//>`;
}
