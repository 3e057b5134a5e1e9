//! Sums the rule counters of all members.

use crate::Integration;
use futures_util::future::join_all;
use rollcall_cluster::ResourceSet;
use rollcall_proto::Kind;
use rollcall_resources::{
    ResourceKind as _, RuleKind,
    integration::{ClusterRuleCounts, RuleCounts},
};
use rollcall_types::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const PEER_TIMEOUT: Duration = Duration::from_millis(1500);

impl Integration {
    /// Returns this node's rule counters, for a peer.
    pub fn encode_rule_counts(&self) -> Result<Vec<u8>, String> {
        serde_json::to_vec(&self.broker.exporter.rule_counters.counts()).map_err(|error| error.to_string())
    }

    pub(crate) fn remove_counters_of_deleted_rules(&self) {
        let rules = stored_rules(self);
        self.broker.exporter.rule_counters.retain(|name| rules.by_name().contains_key(name));
    }
}

/// Includes the disabled rules, which are not compiled.
fn stored_rules(node: &Integration) -> Arc<ResourceSet> {
    let state = &node.replication.groups().cluster().replica().read().state;
    state.resources().of_kind(RuleKind::PATH).cloned().unwrap_or_default()
}

/// Returns `None` if the member does not respond, or runs a release without this call.
async fn counts_of(node: &Integration, member: NodeId) -> Option<BTreeMap<String, RuleCounts>> {
    let groups = node.replication.groups();
    if member == groups.me() {
        return Some(node.broker.exporter.rule_counters.counts());
    }
    let reply =
        groups.mesh().call(member, Kind::RuleCounts as u32, 0, 0, Default::default(), PEER_TIMEOUT).await.ok()?;
    serde_json::from_slice(&reply).ok()
}

pub(super) async fn collect(node: &Integration) -> ClusterRuleCounts {
    let members = node.replication.groups().cluster().replica().read().state.members().clone();
    let replies =
        join_all(members.into_iter().map(|(id, member)| async move { (member.name.0, counts_of(node, id).await) }));
    let rules = stored_rules(node).by_name().keys().map(|name| (name.clone(), RuleCounts::default())).collect();
    let mut all = ClusterRuleCounts { rules, unanswered: Vec::new() };
    for (member, reply) in replies.await {
        let Some(counts) = reply else {
            all.unanswered.push(member);
            continue;
        };

        for (rule, sum) in &mut all.rules {
            *sum += counts.get(rule).cloned().unwrap_or_default();
        }
    }

    all
}
