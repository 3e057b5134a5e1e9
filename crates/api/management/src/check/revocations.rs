//! Finds the connections that a revocation list closes, and the clients to which it does not apply.

use super::{ChangeSet, Live, not_checked, quoted};
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::RevocationList;
use rollcall_contracts::ClusterPolicyImpact;
use rollcall_tls::proxy_names_blocked_with;
use tokio::time::timeout_at;

const SECTION: &str = "revocation-lists";
const BEHIND_PROXY: &str = "listeners.proxy_certificate_name is set, and a proxy reports no serial number, so the list \
    applies to those clients only by the names of registered certificates; load it into the proxy too";

pub(super) async fn of(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let before = changes.revocation_list.before.as_ref();
    let Some(list) = &changes.revocation_list.after else {
        return before.and_then(|before| lifted(before, &RevocationList::default())).into_iter().collect();
    };
    // The certificates of the stored list have no connections, so the nodes need only the difference.
    let difference = before.map_or_else(|| list.clone(), |before| list.relative_to(before));
    let mut findings =
        if difference.serials.count() > 0 { disconnected(live, list, difference).await } else { Vec::new() };
    findings.extend(before.and_then(|before| lifted(before, list)));
    if list.is_stale(live.deps.access.wall_time().unix_ms() / 1000) {
        let message = "the list is past its next update; it applies, but may lack recent revocations";
        findings.push(ChangeFinding::warning("list_stale", SECTION, &list.id, message));
    }
    if live.deps.access.listener_trust().has_proxy_logins {
        findings.push(ChangeFinding::warning("proxy_not_covered", SECTION, &list.id, BEHIND_PROXY));
    }
    findings
}

fn lifted(before: &RevocationList, after: &RevocationList) -> Option<ChangeFinding> {
    let count = before.serials.count_missing_from(&after.serials);
    let message = format!("certificates that are accepted again, unless they have expired: {count}");
    (count > 0).then(|| ChangeFinding::warning("revocation_lifted", SECTION, &before.id, message))
}

async fn impact_of(live: &Live, list: RevocationList) -> ClusterPolicyImpact {
    if list.serials.count() == 0 {
        return ClusterPolicyImpact { is_complete: true, ..ClusterPolicyImpact::default() };
    }
    timeout_at(live.deadline, live.deps.diagnostics.revocation_impact(list)).await.unwrap_or_default()
}

async fn disconnected(live: &Live, list: &RevocationList, difference: RevocationList) -> Vec<ChangeFinding> {
    // Another node may be behind a proxy even if this one is not.
    let (id, mut names) = (&list.id, RevocationList::default());
    live.deps.access.inspect_state(&mut |state| names = proxy_names_blocked_with(state, list));
    let (mut impact, behind_proxy) = tokio::join!(impact_of(live, difference), impact_of(live, names));
    impact.total.merge(behind_proxy.total);
    impact.is_complete &= behind_proxy.is_complete;
    let count = impact.total.clients_losing_connect;
    let examples = quoted(impact.total.examples.iter().map(|client_id| client_id.as_str()));
    let message = format!("clients that are disconnected and lose their sessions: {count} ({examples})");
    let closed = (count > 0).then(|| ChangeFinding::warning("clients_disconnected", SECTION, id, message));
    closed.into_iter().chain((!impact.is_complete).then(|| not_checked(SECTION, id, "the clients"))).collect()
}
