//! Counts the clients that a policy change or a revocation list would affect. Each node checks its own sessions, and
//! for policies the offline sessions in the inbox groups that it leads.

use crate::{
    client_session::SessionIdentity, inboxes::queries::sessions_if_leader, local_admin::LocalAdmin,
    peers::wire::PeerReply,
};
use rollcall_cluster::{ProposedPolicies, PublishProbe, RevocationList};
use rollcall_contracts::{Admission, InboxLog, PermissionCheck, PermissionRequest, PolicyImpact};
use rollcall_types::{ClientId, InboxGroup, Subscription};
use std::{net::IpAddr, time::Duration};
use tokio::{task::yield_now, time::timeout};

/// A node that needs longer is left out of the counts.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(6);
/// Number of clients that are checked before yielding to other tasks.
const BATCH_SIZE: u16 = 64;

/// Compares the current policies with the proposed ones, client by client.
struct Comparison<'a> {
    current: &'a dyn Admission,
    proposed: PermissionCheck<'a>,
    probes: &'a [PublishProbe],
}

struct Client<'a> {
    id: &'a ClientId,
    identity: SessionIdentity,
    migrated_to: Option<IpAddr>,
    subscriptions: Vec<Subscription>,
}

impl LocalAdmin {
    pub(super) async fn local_impact(&self, proposed: &ProposedPolicies) -> PeerReply {
        let log = self.inboxes.log();
        let comparison = Comparison {
            current: &*self.admission,
            proposed: self.admission.with_policies(&proposed.stored),
            probes: &proposed.probes,
        };

        let count = async {
            let mut total = self.count_local_sessions(&comparison).await;
            let mut groups = Vec::new();
            if let Some(log) = log {
                for group in log.groups() {
                    if let Some(impact) = comparison.count_offline_sessions(&**log, group).await {
                        total.merge(impact);
                        groups.push(group);
                    }
                }
            }

            PeerReply::PolicyImpact(total, groups)
        };

        timeout(COUNT_TIMEOUT, count).await.unwrap_or(PeerReply::Unavailable)
    }

    pub(super) async fn local_revocation_impact(&self, list: &RevocationList) -> PeerReply {
        let mut total = PolicyImpact::default();
        for connection in self.registry.connections() {
            if connection.account.revocable_certificate.as_ref().is_some_and(|one| list.revokes(&one.chain)) {
                let examples = vec![connection.client_id.clone()];
                total.merge(PolicyImpact { clients_losing_connect: 1, examples, ..PolicyImpact::default() });
            }
            tokio::task::coop::consume_budget().await;
        }

        PeerReply::PolicyImpact(total, Vec::new())
    }

    async fn count_local_sessions(&self, comparison: &Comparison<'_>) -> PolicyImpact {
        let sessions: Vec<_> =
            self.registry.connections().iter().map(|one| (one.session.clone(), one.migrated_to())).collect();
        let mut total = PolicyImpact::default();
        for batch in sessions.chunks(BATCH_SIZE.into()) {
            for (session, migrated_to) in batch {
                let Some(identity) = session.identity() else { continue };
                total.merge(comparison.impact_on(&Client {
                    id: &session.client_id,
                    identity,
                    migrated_to: *migrated_to,
                    subscriptions: self.subscriptions.export(session),
                }));
            }

            yield_now().await;
        }

        total
    }
}

impl Comparison<'_> {
    /// Returns `None` unless this node leads the group.
    async fn count_offline_sessions(&self, log: &dyn InboxLog, group: InboxGroup) -> Option<PolicyImpact> {
        let mut total = PolicyImpact::default();
        let mut after = None;
        loop {
            let page = sessions_if_leader(log, group, after, BATCH_SIZE.into())?;
            let Some((last, _)) = page.last() else { return Some(total) };
            after = Some(last.client_id.clone());

            for (session, _) in page.iter().filter(|(session, _)| session.expires_in_ms.is_some()) {
                let Some(identity) = SessionIdentity::from_bytes(&session.username, &session.identity) else {
                    continue;
                };
                let subscriptions = session.subscriptions.iter().map(Subscription::from).collect();
                let client = Client { id: &session.client_id, identity, migrated_to: None, subscriptions };
                total.merge(self.impact_on(&client));
            }

            yield_now().await;
        }
    }

    fn impact_on(&self, client: &Client<'_>) -> PolicyImpact {
        let id = client.id.as_str();
        let source = client.identity.source;
        let loses_publish = |probe: &PublishProbe| {
            let topic = probe.topic_for(id, &client.identity.account.username);
            let request = PermissionRequest::publish(id, &topic, source);
            self.new_decision(client, PermissionRequest { qos: probe.qos, retain: probe.retain, ..request })
                == Some(false)
        };

        let loses_connect = self.new_decision(client, PermissionRequest::connect(Some(id), source)) == Some(false);
        let mut impact = PolicyImpact {
            clients_losing_connect: loses_connect.into(),
            clients_losing_publish: self.probes.iter().any(loses_publish).into(),
            ..PolicyImpact::default()
        };

        for Subscription { filter, qos, .. } in &client.subscriptions {
            let request = PermissionRequest::subscribe(id, filter, source);
            match self.new_decision(client, PermissionRequest { qos: *qos, ..request }) {
                Some(true) => impact.subscriptions_resumed += 1,
                Some(false) => impact.subscriptions_suspended += 1,
                None => {}
            }
        }

        if impact != PolicyImpact::default() {
            impact.clients_affected = 1;
            impact.examples = vec![client.id.clone()];
        }

        PolicyImpact { clients_checked: 1, ..impact }
    }

    /// Returns whether the proposed policies allow the request, or `None` if the current ones decide the same.
    fn new_decision(&self, client: &Client<'_>, request: PermissionRequest<'_>) -> Option<bool> {
        let account = &client.identity.account;
        let requests = [Some(request), client.migrated_to.map(|source| PermissionRequest { source, ..request })];
        let before = requests.iter().flatten().all(|request| self.current.is_action_allowed(account, request));
        let after = requests.iter().flatten().all(|request| (self.proposed)(account, request));
        (before != after).then_some(after)
    }
}
