// Stored users and their roles, and the state of the node's authenticators.

import { CREATE_ONLY, query, readForUpdate, request, segment } from "../../api/http.js";
import { useList } from "../../api/paging.js";
import { can } from "../../api/permissions.js";
import { useQuery } from "../../api/polling.js";
import { passwordCredential, ROLES, session, whileChangingPassword } from "../../api/session.js";
import { loadRole } from "../../api/sign_in.js";
import { replaceInAllTabs } from "../../api/tabs.js";
import { href } from "../../router.js";
import { DeleteButton, showForm } from "../../ui/dialog.js";
import { Filters } from "../../ui/form.js";
import { NONE, number, plural, time, words } from "../../ui/format.js";
import { noMatch, valuesOf } from "../../ui/no_match.js";
import { badge, Button, Card, Page, whenLoaded } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { CutList, pagedTable, table } from "../../ui/table.js";
import { ClientIdRules } from "./client_id_rules.js";

export const usernames = valuesOf("users", "users", "username");

const PASSWORD_HINT = "At least 8 characters, and not a common word or the user name.";

/** @type {Record<string, string>} */
const ROLE_HINTS = {
  client: "Uses MQTT and the HTTP data port, as policies allow. Cannot use the console.",
  viewer:
    "Reads the console and the management API. Publishes nothing, and sees only the payloads that a policy allows.",
  operator: "Reads everything, including payloads, and manages clients, messages and nodes.",
  admin: "Manages everything, including users, policies and backups.",
};

/** @type {Field} */
const ALLOW_WEAK_FIELD = {
  name: "allow_weak",
  label: "Allow a weak password",
  type: "checkbox",
  hint: "For a deployed device whose password cannot be changed.",
};

/** @type {Field} */
const OVERLAP_FIELD = {
  name: "overlap_s",
  label: "Old password ends",
  type: "select",
  options: [
    ["", "At once"],
    ["3600", "In 1 hour"],
    ["86400", "In 1 day"],
    ["604800", "In 7 days"],
    ["2592000", "In 30 days"],
  ],
  hint: "Its connections close then. Ending it at once also revokes the API tokens that the user has created.",
};

/** @type {Field[]} */
const FILTERS = [
  { name: "search", label: "Name contains" },
  { name: "role", label: "Role", type: "select", options: [["", "All"], ...ROLES] },
];

/** @param {SignedIn} credential */
export function changeOwnPassword({ name, role }) {
  showForm({
    title: "Change your password",
    fields: [
      { name: "password", label: "New password", type: "password", required: true, hint: PASSWORD_HINT },
      { name: "repeated", label: "Repeat the password", type: "password", required: true },
      OVERLAP_FIELD,
    ],
    submit: ({ password, repeated, overlap_s }) => whileChangingPassword(async () => {
      if (password !== repeated) throw new Error("The passwords differ.");
      await request(`users/${segment(name ?? "")}/password`, {
        method: "PUT",
        body: { password, overlap_s: Number(overlap_s) || undefined, reject_weak_password: true },
      });
      replaceInAllTabs({ ...passwordCredential(name ?? "", password), role });
      return "Changed your password.";
    }),
  });
}

/** @type {(user: Api.UserAlone, role: string) => boolean} */
const isPromotion = (user, role) => ROLES.indexOf(role) > ROLES.indexOf(user.role);

/**
 * @param {Api.UserAlone | undefined} user
 * @param {string} role
 */
function passwordHint(user, role) {
  if (!user) return PASSWORD_HINT;
  if (isPromotion(user, role)) return `${PASSWORD_HINT} A higher role needs the current or a new password.`;
  return `${PASSWORD_HINT} Leave empty to keep the password.`;
}

/** @param {string} [existing] */
async function edit(existing) {
  const { value: user, headers } = existing
    ? await readForUpdate(`users/${segment(existing)}`)
    : { value: undefined, headers: CREATE_ONLY };

  showForm({
    title: user ? `Edit user ${user.username}` : "Create user",
    fields: ({ role, password }) => [
      { name: "username", label: "User name", required: true, disabled: Boolean(user) },
      {
        name: "password",
        label: "Password",
        type: "password",
        required: !user || isPromotion(user, role),
        hint: passwordHint(user, role),
      },
      ...(user && password ? [OVERLAP_FIELD] : []),
      { name: "role", label: "Role", type: "select", options: ROLES, hint: ROLE_HINTS[role] },
      ...(role === "client" ? [ALLOW_WEAK_FIELD] : []),
    ],
    initial: user ?? { role: "client" },
    submit: ({ username, password, role, allow_weak, overlap_s }) => whileChangingPassword(async () => {
      const body = { role, password: password || undefined, reject_weak_password: !(allow_weak && role === "client") };
      await request(`users/${segment(username)}`, {
        method: "PUT",
        body: { ...body, overlap_s: (password && Number(overlap_s)) || undefined },
        headers,
      });
      if (username === session.value.credential?.name) {
        if (password) replaceInAllTabs({ ...passwordCredential(username, password), role });
        else await loadRole();
      }
      return `Saved user ${username}.`;
    }),
  });
}

/** @param {{ username: string }} props */
function OverlapUsage({ username }) {
  const [after, setAfter] = useState("");
  const loaded = useQuery(`users/${segment(username)}/previous-password${query({ after })}`);

  return whenLoaded(loaded, (usage) => html`
    <p>It is valid until ${time(usage.ends_at)}. Open connections with it: ${number(usage.connections)}.</p>
    <p>${usage.client_ids.join(", ")}</p>
    ${usage.next && html`<${CutList} onContinue=${() => setAfter(usage.next ?? "")}>More clients use it.<//>`}
    ${usage.missing_nodes.length > 0 && html`<p>No response from ${usage.missing_nodes.join(", ")}.</p>`}
    ${
      table(usage.logins, {
        label: "Last logins with the previous password",
        empty: "No client has logged in with it since the change.",
        columns: [
          ["Last login", ({ at }) => time(at)],
          ["Client", ({ client_id }) => client_id ?? "HTTP"],
          ["Address", ({ address }) => address],
        ],
      })
    }`);
}

/** @param {Api.User} user */
function overlapButton({ username, overlap_ends_at }) {
  if (!overlap_ends_at) return NONE;

  const show = () =>
    showForm({
      title: `Previous password of ${username}`,
      footer: () => html`<${OverlapUsage} username=${username} />`,
      label: "End it now",
      danger: true,
      async submit() {
        await request(`users/${segment(username)}/previous-password`, { method: "DELETE" });
        return `Ended the previous password of ${username}.`;
      },
    });

  const text = `Valid until ${time(overlap_ends_at)}`;
  return can("admin") ? html`<${Button} onClick=${show}>${text}<//>` : text;
}

/** @param {Route} route */
export function Users({ params }) {
  const filter = { search: params.search, role: params.role };
  const pages = useList("users", { field: "users", params: filter });
  const total = useQuery(`users${query({ ...filter, limit: 1, count: true })}`).data?.total;
  return html`
    <${Page} title="Users" actions=${html`<${Button} needs="admin" kind="primary" onClick=${() =>
      edit()}>Create user<//>`}>
      <${Card} id="users" title=${typeof total === "number" ? plural(total, "user") : "Users"}>
        <${Filters} fields=${FILTERS} params=${params} />
        ${
          pagedTable(pages, {
            label: "Users",
            empty: noMatch("No users match.", { search: usernames }),
            key: (user) => user.username,
            columns: [
              [
                "User",
                (user) => html`<a href=${href("clients", "", { username: user.username })}>${user.username}</a>`,
              ],
              ["Role", (user) => user.role],
              ["Previous password", overlapButton],
              [
                "Actions",
                (user) => html`
              <${Button} needs="admin" aria-label="Edit user ${user.username}" onClick=${() =>
                edit(user.username)}>Edit<//>
              <${DeleteButton} path="users/${segment(user.username)}" what="user ${user.username}"
                effect="The user's connections close, and its sessions and wills are deleted on all nodes." />`,
                "actions",
              ],
            ],
          })
        }
      <//>
      <${ClientIdRules} />
      <${Card} title="Authenticators of this node">
        ${
          whenLoaded(useQuery("authenticators"), ({ authenticators }) => table(authenticators, {
            label: "Authenticators",
            empty: "No authenticators are configured.",
            columns: [
              ["Name", (one) => one.name],
              ["Kind", (one) => one.kind],
              ["State", (one) => badge(one.state === "ready" ? "good" : "warn", words(one.state))],
              ["Last error", (one) => one.last_error?.detail ?? NONE],
            ],
          }))
        }
      <//>
    <//>`;
}
