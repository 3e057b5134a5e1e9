//! Counts the connections, subscriptions and sessions that a change cuts off or deletes.

use super::{
    ChangeSet, Live, QUOTED_MAX, devices::literal_prefix, not_checked, patterns::BLOCK_RULES, quoted,
    resources::uncounted_records,
};
use rollcall_api_model::{CLIENTS_AFFECTED, ChangeFinding, RECORDS_DISCARDED};
use rollcall_cluster::{BlockKind, CompiledBlockRules, ProposedPolicies, Role};
use rollcall_contracts::{
    Account, ClusterPolicyImpact, PermissionRequest, Role as AccountRole, SessionSearch, SubscriptionSearch,
};
use rollcall_manifest::{POLICIES, USERS};
use rollcall_presence::{ClientFilter, ClientSearch, FoundClient};
use rollcall_search::{SearchPage, SearchText, Window};
use rollcall_types::{ClientId, ClusterTime};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};
use tokio::time::timeout_at;

/// A search reads all records for each page, so the pages are large.
const PAGE_ROWS: u16 = 5_000;
const DISCONNECTED: &str = "clients_disconnected";

#[derive(Default)]
struct Tally {
    count: u64,
    examples: Vec<String>,
}

impl Tally {
    fn add(&mut self, client_id: &ClientId) {
        self.count += 1;
        self.examples.extend((self.examples.len() <= QUOTED_MAX).then(|| client_id.as_str().to_owned()));
    }

    fn disconnected(&self, section: &str, name: &str) -> Option<ChangeFinding> {
        let message = format!("clients that are disconnected: {} ({})", self.count, quoted(&self.examples));
        (self.count > 0).then(|| ChangeFinding::warning(DISCONNECTED, section, name, message).with_count(self.count))
    }
}

pub(super) async fn of_policies(live: &Live, changes: &ChangeSet) -> (ClusterPolicyImpact, Vec<ChangeFinding>) {
    let Some(policies) = &changes.policies else { return Default::default() };
    let proposed = ProposedPolicies::new(&policies.before, policies.after.clone());
    let impact = timeout_at(live.deadline, live.deps.diagnostics.policy_impact(proposed)).await.unwrap_or_default();
    let total = &impact.total;
    let losses = [
        (DISCONNECTED, "clients that may no longer connect", total.clients_losing_connect),
        ("publishes_denied", "clients that lose a permission to publish (at least)", total.clients_losing_publish),
        ("subscriptions_suspended", "subscriptions suspended", total.subscriptions_suspended),
    ];

    let mut findings = Vec::new();
    for (code, label, count) in losses.into_iter().filter(|(.., count)| *count > 0) {
        findings.push(ChangeFinding::warning(code, POLICIES, "", format!("{label}: {count}")));
    }

    if !findings.is_empty() {
        let examples = quoted(total.examples.iter().map(ClientId::as_str));
        let count = total.clients_affected;
        findings.push(if changes.is_revocation() {
            let message = format!("affected clients: {count} ({examples})");
            ChangeFinding::note(CLIENTS_AFFECTED, POLICIES, "", message).with_count(count)
        } else {
            let message =
                format!("affected clients: {count} ({examples}), of which some lose access that they have now");
            ChangeFinding::warning(CLIENTS_AFFECTED, POLICIES, "", message).harming(count)
        });
    }

    if total.subscriptions_resumed > 0 {
        let message = format!("subscriptions resumed: {}", total.subscriptions_resumed);
        findings.push(ChangeFinding::note("subscriptions_resumed", POLICIES, "", message));
    }

    if !impact.is_complete && policies.before != policies.after {
        findings.push(not_checked(POLICIES, "", "the clients"));
    }

    (impact, findings)
}

pub(super) async fn of_deleted_users(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let names = &changes.deleted_users;
    let Some(first) = names.first() else { return Vec::new() };
    let only = (names.len() == 1).then_some(first.as_str());
    let mut sessions = BTreeMap::<&String, (Tally, u64)>::new();

    let search = SessionSearch { text: SearchText::new(only.unwrap_or_default()), ..SessionSearch::default() };
    let page = |window| live.deps.diagnostics.search_sessions(search.clone(), window);
    let all_sessions = visit_pages(live, page, |session| {
        if let Some(name) = names.get(&*session.username) {
            let (tally, queued) = sessions.entry(name).or_default();
            tally.add(&session.client_id);
            *queued += u64::from(session.queued_messages);
        }
    })
    .await;

    let mut online = BTreeMap::<&String, Tally>::new();
    let filter = ClientFilter { username: only.map(str::to_owned), online: Some(true), ..ClientFilter::default() };
    let all_clients = visit_clients(live, filter, |FoundClient { summary, .. }| {
        if let Some(name) = names.get(&*summary.username) {
            online.entry(name).or_default().add(&summary.client_id);
        }
    })
    .await;

    let mut findings = Vec::new();
    findings.extend(all_clients.is_none().then(|| not_checked(USERS, "", "the clients")));
    findings.extend(all_sessions.is_none().then(|| uncounted_records(USERS, only.unwrap_or_default())));

    for (name, (Tally { count, examples }, queued)) in sessions {
        let message =
            format!("sessions that are deleted: {count} ({}); their queued messages: {queued}", quoted(examples));
        findings.push(ChangeFinding::warning("sessions_deleted", USERS, name, message).with_count(count));

        if queued > 0 {
            let message = format!("the queued messages of its sessions ({queued}) are discarded");
            findings.push(ChangeFinding::warning(RECORDS_DISCARDED, USERS, name, message).harming(queued));
        }
    }

    findings.extend(online.iter().filter_map(|(name, tally)| tally.disconnected(USERS, name)));
    findings
}

pub(super) async fn of_block_rule(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let Some(rule) = &changes.block_rule.after else { return Vec::new() };
    let mut filter = ClientFilter::default();
    let prefix = literal_prefix(&rule.include).to_owned();
    match rule.kind {
        BlockKind::ClientId => filter.prefix = prefix,
        BlockKind::Username if prefix == rule.include => filter.username = Some(prefix),
        BlockKind::Username | BlockKind::Address => {}
    }

    let compiled = CompiledBlockRules::new([rule]);
    let mut online = Tally::default();
    let mut offline = Tally::default();
    let all = visit_clients(live, filter, |FoundClient { summary, address }| {
        let ip = ip_of(&address);
        if compiled
            .find_blocking_rule(Some(summary.client_id.as_str()), &summary.username, ip, ClusterTime(0))
            .is_some()
        {
            let tally = if summary.node.is_some() { &mut online } else { &mut offline };
            tally.add(&summary.client_id);
        }
    })
    .await;

    let incomplete = all.is_none().then(|| not_checked(BLOCK_RULES, &rule.name, "the clients"));
    let message =
        format!("offline clients that cannot connect again: {} ({})", offline.count, quoted(&offline.examples));
    let locked_out = (offline.count > 0).then(|| {
        ChangeFinding::warning("clients_locked_out", BLOCK_RULES, &rule.name, message).with_count(offline.count)
    });
    [online.disconnected(BLOCK_RULES, &rule.name), locked_out, incomplete].into_iter().flatten().collect()
}

/// The default policy denies the broker's own topics to the role `client`, and all others to the role `viewer`.
pub(super) async fn of_demoted_users(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let mut findings = Vec::new();
    for (name, (before, after)) in &changes.roles {
        if before.is_some() && *after <= Role::Viewer {
            findings.extend(match count_suspended(live, name, *after).await {
                Some(0) => None,
                Some(count) => Some(ChangeFinding::warning(
                    "subscriptions_suspended",
                    USERS,
                    name,
                    format!("subscriptions suspended: {count}"),
                )),
                None => Some(not_checked(USERS, name, "its subscriptions")),
            });
        }
    }

    findings
}

async fn count_suspended(live: &Live, username: &str, role: Role) -> Option<u64> {
    let mut addresses = BTreeMap::<ClientId, IpAddr>::new();
    let filter = ClientFilter { username: Some(username.to_owned()), ..ClientFilter::default() };
    visit_clients(live, filter, |FoundClient { summary, address }| {
        addresses.insert(summary.client_id, ip_of(&address));
    })
    .await?;

    // Role `operator` stands for any other role, because it may subscribe to all that they may.
    let (role, text) = if role == Role::Client { (AccountRole::Client, "$") } else { (AccountRole::Viewer, "") };
    let [before, after] = [AccountRole::Operator, role].map(|role| Account::new(username, role));
    let mut count = 0_u64;
    let mut next = None;
    let _slot = live.query(live.search_slots.acquire()).await?;

    loop {
        let search = SubscriptionSearch { text: SearchText::new(text), ..SubscriptionSearch::default() };
        let window = Window::new(false, next, PAGE_ROWS);
        let found = live.query(live.deps.diagnostics.search_subscriptions(search, window)).await?;
        for row in &found.page.rows {
            let Some(ip) = addresses.get(&row.client_id) else { continue };
            let request = PermissionRequest {
                qos: row.qos,
                ..PermissionRequest::subscribe(row.client_id.as_str(), &row.filter, *ip)
            };

            let admission = &live.deps.admission;
            count += u64::from(
                admission.is_action_allowed(&before, &request) && !admission.is_action_allowed(&after, &request),
            );
        }

        next = found.page.next;
        if next.is_none() {
            return found.unresponsive_nodes.is_empty().then_some(count);
        }
    }
}

fn ip_of(address: &str) -> IpAddr {
    address.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |address: SocketAddr| address.ip())
}

pub(super) async fn visit_clients(live: &Live, filter: ClientFilter, visit: impl FnMut(FoundClient)) -> Option<()> {
    let search = ClientSearch { filter, ..ClientSearch::default() };
    visit_pages(live, |window| live.deps.queries.search_clients(search.clone(), window), visit).await
}

/// Returns `None` if some rows were not visited.
async fn visit_pages<R, E, F: Future<Output = Result<SearchPage<R>, E>>>(
    live: &Live,
    search: impl Fn(Window) -> F,
    mut visit: impl FnMut(R),
) -> Option<()> {
    let _slot = live.query(live.search_slots.acquire()).await?;
    let mut after = None;
    loop {
        let page = live.query(search(Window::new(false, after, PAGE_ROWS))).await?;
        page.rows.into_iter().for_each(&mut visit);
        after = page.next;
        if after.is_none() {
            return Some(());
        }
    }
}
