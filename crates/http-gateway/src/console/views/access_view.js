// Users, policies in their order, block rules; and the question which of them decides.

import { aborted, ask, query } from "../api/api.js";
import { h, pill, table } from "../ui/element.js";
import { explainForm } from "./explain.js";
import { empty, refused } from "../ui/notice.js";
import { poll } from "../api/polling.js";
import { patch } from "../ui/patch.js";
import { heading } from "../router.js";
import { moment } from "../ui/text.js";

/** @typedef {import("../ui/element.js").Child} Child */
/** @typedef {import("../router.js").View} View */
/** @typedef {(signal: AbortSignal) => Promise<Child>} Read */

const EVERY_MS = 10000;
const USERS = 100;
/** @type {Record<string, string>} */
const RETAIN = { 1: "retained only", 2: "not retained only" };
/**
 * Every QoS, and both with and without RETAIN, is no condition.
 * @type {Record<string, string>}
 */
const ANY = { qos: "0,1,2", retain: "3" };

const PARTS = [
  { id: "policies", title: "Policies", note: "The first that matches decides.", what: "policies", read: readPolicies },
  { id: "users", title: "Users", note: "Roles: a client connects, a viewer looks, an operator kicks and blocks, an admin does all.", what: "users", read: readUsers },
  { id: "authenticators", title: "Authenticators", note: "What checks the credentials of clients on this node, in this order.", what: "authenticators", read: readAuthenticators },
  { id: "blocks", title: "Block rules", note: "They come before all policies.", what: "block rules", read: readBlocks },
];

/** @type {View["show"]} */
export function show(root, _, signal) {
  root.append(heading("Access"),
    h("section", { "aria-labelledby": "explain" }, h("h2", { id: "explain" }, "Explain"),
      h("p", { class: "soft" }, "Whether something would be allowed, and which rule says so. Nothing is changed."),
      explainForm(signal)));
  for (const { id, title, note, what, read } of PARTS) {
    const body = h("div", { class: "body" }, h("p", { class: "soft" }, "Asking …"));
    root.append(h("section", { "aria-labelledby": id }, h("h2", { id }, title), h("p", { class: "soft" }, note), body));
    poll(async () => {
      try {
        patch(body, h("div", {}, await read(signal)));
      } catch (error) {
        if (aborted(error)) return;
        patch(body, h("div", {}, refused(error, what)));
      }
    }, EVERY_MS, signal);
  }
}

/** @type {Read} */
async function readUsers(signal) {
  const { users, next } = await ask(`users${query({ limit: USERS })}`, { signal });
  if (users.length === 0) return empty("No stored users", "An admin makes one: PUT /api/v1/users/NAME with a role and a password.");
  const all = table("Users", ["User", "Role"], users.map(({ username, role }) => [h("span", { class: "id" }, username), role]));
  return next === null ? all : [all, h("p", { class: "soft small" }, `The first ${USERS} by name; GET /api/v1/users has the rest.`)];
}

/** @type {Read} */
async function readPolicies(signal) {
  const { policies } = await ask("policies", { signal });
  if (policies.length === 0) {
    return empty("No policies", "The default effect decides about everybody: deny, unless auth.policy_default_effect says otherwise. An admin adds the first: PUT /api/v1/policies/NAME.");
  }
  const rows = policies.map((policy, place) => [
    [h("span", { class: "soft" }, `${place + 1}. `), h("span", { class: "id" }, policy.name)],
    policy.effect === "allow" ? pill("good", "allow") : pill("bad", "deny"),
    list(policy.actions),
    list(policy.resources),
    conditions(policy),
  ]);
  return table("Policies in order", ["Policy", "Effect", "Actions", "Resources", "For"], rows);
}

/**
 * What a policy asks for beside action and resource.
 * @param {Api.Policy} policy
 */
function conditions(policy) {
  const told = ["name", "effect", "actions", "resources"];
  const rest = Object.entries(policy).filter(([name, value]) =>
    !told.includes(name) && value !== null && String(value) !== "" && String(value) !== ANY[name]);
  return rest.length ? rest.map(([name, value]) => name === "retain" ? RETAIN[value] : `${name.replaceAll("_", " ")} ${list(value)}`).join("; ") : "everybody";
}

/** @param {unknown} value */
function list(value) {
  if (Array.isArray(value)) return value.length ? value.join(", ") : "any";
  if (value === null || value === undefined) return "any";
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

/** @type {Read} */
async function readAuthenticators(signal) {
  const { authenticators } = await ask("authenticators", { signal });
  if (authenticators.length === 0) return empty("No authenticators", "Only clients without credentials come in. They are named by auth.authenticators in the configuration.");
  /** @type {Record<string, string>} */
  const kinds = { ready: "good", failing: "warn", waiting: "bad" };
  return table("Authenticators in order", ["Name", "Goes by", "State", "Last error"], authenticators.map((one) => [
    h("span", { class: "id" }, one.name), one.kind, pill(kinds[one.state] ?? "warn", one.state), one.last_error?.detail ?? "–",
  ]));
}

/** @type {Read} */
async function readBlocks(signal) {
  const { block_rules: rules = [] } = await ask("block-rules", { signal });
  if (rules.length === 0) return empty("Nobody is blocked", "An operator blocks a client id, a user or an address: PUT /api/v1/block-rules/NAME.");
  return table("Block rules", ["Name", "Blocks", "But not", "Until", "Remark"], rules.map((rule) => [
    h("span", { class: "id" }, rule.name),
    `${rule.kind.replaceAll("_", " ")} ${rule.include}`,
    rule.excludes?.length ? list(rule.excludes) : "–",
    rule.expires_at ? moment(rule.expires_at) : "for good",
    rule.remark || "–",
  ]));
}
