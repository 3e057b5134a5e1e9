// The page on which an operator resolves each alarm.

import { href } from "../router.js";

/** @typedef {(alarm: Api.Alarm) => [label: string, target: string]} Link */

/** @type {(label: string, view: string, params?: Params) => Link} */
const page = (label, view, params) => () => [label, href(view, "", params)];

/** @type {(label: string, view: string) => Link} */
const subjectPage = (label, view) => ({ subject }) => [label, href(view, subject)];

const nodes = page("nodes", "cluster");
const raft = page("Raft", "raft");
const quota = page("quota", "quota");
const sinks = page("sinks", "sinks");
const denials = page("rejections", "denials");
const certificates = page("certificates", "certificates");
const largestQueues = page("sessions", "sessions", { sort: "queued_bytes", order: "desc" });
const mostDrops = page("sessions", "sessions", { sort: "dropped_messages", order: "desc" });
const sink = subjectPage("sink", "sinks");
const source = subjectPage("source", "sources");

/** @type {Record<string, Link>} */
const BY_LOSS_REASON = {
  queue_full: mostDrops,
  publish_denied: denials,
  will_denied: denials,
  subscription_suspended: page("policies", "policies"),
  read_denied: page("authenticators", "authenticators"),
  packet_too_large: page("clients", "clients"),
  no_member: page("shared groups", "shared-groups"),
  spool_full: sinks,
  source_dropped: page("sources", "sources"),
};

/** @type {Record<string, Link>} */
const BY_NAME = {
  starting: nodes,
  joining: nodes,
  paused: nodes,
  node_down: nodes,
  group_unavailable: nodes,
  node_crashed: nodes,
  node_lost: nodes,
  lease_paused: nodes,
  lease_lost: nodes,
  link_relayed: nodes,
  disk_slow: nodes,
  presence_mismatch: nodes,
  messages_dropping: nodes,
  queries_failing: raft,
  connects_rejected: denials,
  backup_old: page("backup", "backup"),
  sink_filling: sink,
  no_quorum: nodes,
  no_lease: nodes,
  overloaded: nodes,
  disk_almost_full: nodes,
  storage_failed: nodes,
  logging_failed: nodes,
  invariant_violated: nodes,
  no_leader: raft,
  replica_behind: raft,
  replica_failed: raft,
  listener_closed: page("listeners", "listeners"),
  no_quota_share: quota,
  limit_reached: ({ node }) => ["limits", href("settings", "", { node, search: "limits." })],
  second_cluster_risk: ({ node }) => ["settings", href("settings", "", { node, search: "cluster." })],
  queue_filling: subjectPage("client", "clients"),
  inbox_group_filling: largestQueues,
  queue_dropping: mostDrops,
  messages_lost: (alarm) => (BY_LOSS_REASON[alarm.subject] ?? nodes)(alarm),
  retained_filling: page("retained messages", "retained"),
  identities_filling: nodes,
  logins_failing: page("authenticators", "authenticators"),
  certificate_expiring: (alarm) => {
    // A node's own certificates are files, and the message names their setting.
    const search = /" in (\w+\.\w+) /.exec(alarm.message)?.[1];
    return search ? ["settings", href("settings", "", { node: alarm.node, search })] : certificates(alarm);
  },
  file_unusable: ({ node, message }) => {
    const search = /^a file of (\S+) /.exec(message)?.[1] ?? "";
    return ["settings", href("settings", "", { node, search })];
  },
  revocation_list_stale: certificates,
  rule_failing: subjectPage("rule", "rules"),
  event_export_stalled: sinks,
  egress_lost: sinks,
  sink_lagging: sink,
  sink_failing: sink,
  sink_dead_letters: sink,
  sink_full: sink,
  sink_discarding_values: sink,
  status_table_diverged: sink,
  source_failing: source,
  source_dropping: source,
  source_dead_letters: source,
};

/**
 * A node of a newer release may report an unknown alarm.
 * @type {Link}
 */
export const alarmLink = (alarm) => (BY_NAME[alarm.name] ?? nodes)(alarm);
