//! Finds the connections that a revocation list closes, and the clients to which it does not apply.

use super::{ChangeSet, Live, not_checked, quoted};
use futures_util::future::join_all;
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::{IssuerId, RevocationList};
use rollcall_contracts::ClusterPolicyImpact;
use rollcall_tls::{ListReach, proxy_names_blocked_with};
use tokio::{task::spawn_blocking, time::timeout_at};

const SECTION: &str = "revocation-lists";
const BEHIND_PROXY: &str = "listeners.proxy_certificate_name is set, and a proxy reports no serial number, so the list \
    applies to those clients only by the names of registered certificates; load it into the proxy too";
const OTHER_KEY: &str = "a trusted CA has the same name and another key, and the list does not apply to its \
    certificates; import that key's own list, or trust both keys and the CA that issued them";
const UNTRUSTED_SIGNER: &str = "the list's signer is neither registered nor in a client_ca_file, so the \
    list applies only to clients that send the signer's certificate; register it to cover the CA's earlier keys too";

pub(super) async fn of(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let before = changes.revocation_list.before.as_ref();
    let Some(list) = &changes.revocation_list.after else {
        return before.and_then(|before| lifted(before, &RevocationList::default())).into_iter().collect();
    };
    let Some(reach) = reach(live, list).await else { return vec![not_checked(SECTION, &list.id, "the list")] };

    // The certificates of the stored list have no connections, so the nodes need only the difference.
    let difference = before.map_or_else(|| list.clone(), |before| list.relative_to(before));
    let mut findings = Vec::new();
    if difference.serials.count() > 0 {
        findings = disconnected(live, list, &reach, difference).await;
    }
    if list.serials.count() > 0 {
        findings.extend(not_covered(live, list, &reach));
    }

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

async fn reach(live: &Live, list: &RevocationList) -> Option<ListReach> {
    let mut trusted = live.deps.access.listener_trust().authorities;
    live.deps.access.inspect_state(&mut |state| {
        trusted.extend(state.access().authorities().values().map(|authority| authority.der.clone()));
    });

    let list = list.clone();
    spawn_blocking(move || ListReach::new(&list, &trusted)).await.ok()
}

fn not_covered(live: &Live, list: &RevocationList, reach: &ListReach) -> Vec<ChangeFinding> {
    let mut findings = Vec::new();
    if !reach.is_signer_trusted {
        findings.push(ChangeFinding::warning("signer_not_trusted", SECTION, &list.id, UNTRUSTED_SIGNER));
    }
    if reach.missed.is_empty() {
        return findings;
    }

    let now_s = live.deps.access.wall_time().unix_ms() / 1000;
    let mut has_own_lists = false;
    live.deps.access.inspect_state(&mut |state| {
        let has_list =
            |key: &IssuerId| state.revocation_lists().iter().any(|own| own.issuer == *key && !own.is_stale(now_s));
        has_own_lists = reach.missed.iter().all(has_list);
    });

    // Some CAs keep one list for each key, and then nothing is missing.
    if has_own_lists {
        findings.push(ChangeFinding::note("key_not_covered", SECTION, &list.id, OTHER_KEY));
    } else {
        findings.push(ChangeFinding::warning("key_not_covered", SECTION, &list.id, OTHER_KEY));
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

/// A client appears under its issuer's id and under each family, so the counts overlap and the largest one is taken.
async fn impact_on_all_keys(live: &Live, reach: &ListReach, list: RevocationList) -> ClusterPolicyImpact {
    let issuers = reach.families.iter().copied().chain([list.issuer]);
    let impacts = join_all(issuers.map(|issuer| impact_of(live, RevocationList { issuer, ..list.clone() }))).await;

    let is_complete = impacts.iter().all(|impact| impact.is_complete);
    let largest = impacts.into_iter().max_by_key(|impact| impact.total.clients_losing_connect).unwrap_or_default();

    ClusterPolicyImpact { is_complete, ..largest }
}

async fn disconnected(
    live: &Live,
    list: &RevocationList,
    reach: &ListReach,
    difference: RevocationList,
) -> Vec<ChangeFinding> {
    // Another node may be behind a proxy even if this one is not.
    let id = &list.id;
    let mut names = RevocationList::default();
    live.deps.access.inspect_state(&mut |state| names = proxy_names_blocked_with(state, list));

    let (mut impact, behind_proxy) = tokio::join!(impact_on_all_keys(live, reach, difference), impact_of(live, names));
    impact.total.merge(behind_proxy.total);
    impact.is_complete &= behind_proxy.is_complete;

    let count = impact.total.clients_losing_connect;
    let examples = quoted(impact.total.examples.iter().map(|client_id| client_id.as_str()));
    let message = format!("clients that are disconnected and lose their sessions: {count} ({examples})");
    let closed = (count > 0).then(|| ChangeFinding::warning("clients_disconnected", SECTION, id, message));
    closed.into_iter().chain((!impact.is_complete).then(|| not_checked(SECTION, id, "the clients"))).collect()
}
