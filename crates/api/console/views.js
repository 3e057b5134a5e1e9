// The table of views. Each section is a menu entry, and its views are tabs. A view's address does not depend on its section.

import { can } from "./api/permissions.js";
import { href, parseTarget } from "./router.js";
import { Authenticators } from "./views/access/authenticators.js";
import { BlockRules } from "./views/access/block_rules.js";
import { Certificates } from "./views/access/certificates.js";
import { Identities } from "./views/access/identities.js";
import { Policies } from "./views/access/policies.js";
import { SingleSignOn } from "./views/access/single_sign_on.js";
import { Tokens } from "./views/access/tokens.js";
import { Users } from "./views/access/users.js";
import { Alarms } from "./views/alarms.js";
import { Client } from "./views/clients/client.js";
import { Denials } from "./views/clients/denials.js";
import { Clients } from "./views/clients/list.js";
import { PacketTracePage } from "./views/clients/packet_trace.js";
import { Sessions } from "./views/clients/sessions.js";
import { Audit } from "./views/cluster/audit.js";
import { Backup } from "./views/cluster/backup.js";
import { Listeners } from "./views/cluster/listeners.js";
import { Nodes } from "./views/cluster/nodes.js";
import { Quota } from "./views/cluster/quota.js";
import { Raft } from "./views/cluster/raft.js";
import { Settings } from "./views/cluster/settings.js";
import { Alerts } from "./views/fleets/alerts.js";
import { Fleet } from "./views/fleets/fleet.js";
import { ImportSheet } from "./views/fleets/import_sheet.js";
import { Fleets } from "./views/fleets/list.js";
import { RollCall } from "./views/fleets/roll_call.js";
import { Resources } from "./views/integration/resources.js";
import { RuleEditor } from "./views/integration/rule_editor.js";
import { Rules } from "./views/integration/rules.js";
import { Sink } from "./views/integration/sink.js";
import { Sinks, Sources } from "./views/integration/connectors.js";
import { Source } from "./views/integration/source.js";
import { History } from "./views/messages/history.js";
import { MessageTrace } from "./views/messages/message_trace.js";
import { Retained } from "./views/messages/retained.js";
import { SlowSubscribers, Subscriptions } from "./views/messages/subscribers.js";
import { SharedGroups, Topics } from "./views/messages/subscriptions.js";
import { TestClient } from "./views/messages/test_client.js";
import { TopicMetrics } from "./views/messages/topic_metrics.js";
import { Overview } from "./views/overview.js";

/**
 * @typedef {object} View
 * @property {string} path
 * @property {string} label
 * @property {(route: Route) => Html} page
 * @property {(route: Route) => Html} [detail] shown instead if the route has a name
 * @property {string} [name] the name in the route that the menu opens
 * @property {Permission} [needs] `read` by default
 * @property {Permission} [detailNeeds] if it differs from `needs`
 */

/** @typedef {{ title: string, group?: string, icon: import("./ui/icons.js").IconName, views: View[] }} Section */

/** @type {(view: View) => string} */
export const viewHref = ({ path, name }) => href(path, name);

/** @type {(view: View, name?: string) => Permission} */
export const requirementOf = ({ needs = "read", detailNeeds = needs }, name) => (name ? detailNeeds : needs);

/** @type {Section[]} */
const SECTIONS = [
  {
    title: "Overview",
    icon: "overview",
    views: [
      { path: "overview", label: "Overview", page: Overview },
    ],
  },
  {
    title: "Fleets",
    group: "Devices",
    icon: "fleets",
    views: [
      { path: "fleets", label: "Fleets", page: Fleets, detail: Fleet, needs: "status" },
    ],
  },
  {
    title: "Roll call",
    group: "Devices",
    icon: "roll_call",
    views: [
      { path: "roll-call", label: "Roll call", page: RollCall, needs: "status" },
    ],
  },
  {
    title: "Alerts",
    group: "Devices",
    icon: "bell",
    views: [
      { path: "alerts", label: "Alerts", page: Alerts, needs: "status" },
    ],
  },
  {
    title: "Clients",
    group: "Devices",
    icon: "device",
    views: [
      { path: "clients", label: "Clients", page: Clients, detail: Client, detailNeeds: "status" },
      { path: "sessions", label: "Sessions", page: Sessions },
      { path: "denials", label: "Rejections", page: Denials },
    ],
  },
  {
    title: "Import",
    group: "Devices",
    icon: "upload",
    views: [
      { path: "devices", name: "import", label: "Import devices", page: ImportSheet, needs: "admin" },
    ],
  },
  {
    title: "Topics",
    group: "Messaging",
    icon: "topics",
    views: [
      { path: "topics", label: "Topics", page: Topics },
      { path: "subscriptions", label: "Subscriptions", page: Subscriptions },
      { path: "shared-groups", label: "Shared groups", page: SharedGroups },
      { path: "slow-subscribers", label: "Slow subscribers", page: SlowSubscribers },
      { path: "topic-metrics", label: "Topic metrics", page: TopicMetrics },
    ],
  },
  {
    title: "Messages",
    group: "Messaging",
    icon: "messages",
    views: [
      { path: "retained", label: "Retained", page: Retained, needs: "viewer" },
      { path: "history", label: "History", page: History, detail: MessageTrace, needs: "viewer" },
    ],
  },
  {
    title: "Integration",
    group: "Messaging",
    icon: "integration",
    views: [
      {
        path: "rules",
        label: "Rules",
        page: (route) => ("new" in route.params ? RuleEditor : Rules)(route),
        detail: RuleEditor,
      },
      { path: "sinks", label: "Sinks", page: Sinks, detail: Sink },
      { path: "sources", label: "Sources", page: Sources, detail: Source },
      { path: "resources", label: "Other resources", page: Resources },
    ],
  },
  {
    title: "Tools",
    group: "Messaging",
    icon: "tools",
    views: [
      { path: "test-client", label: "Test client", page: TestClient, needs: "publish" },
      { path: "trace", label: "Packet trace", page: PacketTracePage, needs: "operator" },
    ],
  },
  {
    title: "Authentication",
    group: "Access",
    icon: "key",
    views: [
      { path: "users", label: "Users", page: Users },
      { path: "identities", label: "Device identities", page: Identities },
      { path: "certificates", label: "Certificates", page: Certificates },
      { path: "tokens", label: "API tokens", page: Tokens },
      { path: "authenticators", label: "Authenticators", page: Authenticators },
    ],
  },
  {
    title: "Authorization",
    group: "Access",
    icon: "shield",
    views: [
      { path: "policies", label: "Policies", page: Policies },
      { path: "block-rules", label: "Block rules", page: BlockRules },
    ],
  },
  {
    title: "Single sign-on",
    group: "Access",
    icon: "person",
    views: [
      { path: "single-sign-on", label: "Single sign-on", page: SingleSignOn },
    ],
  },
  {
    title: "Cluster",
    group: "System",
    icon: "cluster",
    views: [
      { path: "cluster", label: "Nodes", page: Nodes },
      { path: "listeners", label: "Listeners", page: Listeners },
      { path: "quota", label: "Quota", page: Quota },
      { path: "raft", label: "Raft", page: Raft },
    ],
  },
  {
    title: "Alarms",
    group: "System",
    icon: "warning",
    views: [
      { path: "alarms", label: "Alarms", page: Alarms },
    ],
  },
  {
    title: "Administration",
    group: "System",
    icon: "settings",
    views: [
      { path: "settings", label: "Settings", page: Settings, needs: "admin" },
      { path: "backup", label: "Backup", page: Backup },
      { path: "audit", label: "Audit log", page: Audit },
    ],
  },
];

/** @type {(path: string) => View | undefined} */
export const findView = (path) => SECTIONS.flatMap(({ views }) => views).find((view) => view.path === path);

/** @param {string} target from `href` */
export function mayOpen(target) {
  const { view: path, name } = parseTarget(target);
  const view = findView(path);
  return view !== undefined && can(requirementOf(view, name));
}

/** Returns the sections with only the views that the signed-in credential may open. */
export function permittedSections() {
  const isPermitted = (/** @type {View} */ view) => can(requirementOf(view, view.name));
  const sections = SECTIONS.map((section) => ({ ...section, views: section.views.filter(isPermitted) }));
  return sections.filter(({ views }) => views.length > 0);
}
