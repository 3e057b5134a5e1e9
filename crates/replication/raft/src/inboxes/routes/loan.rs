//! Borrows the routes of an inbox group from another node, when the group has no leader that could confirm them.
//!
//! Without them, a node that starts could acknowledge no message at all. A node that has caught up knows every
//! subscription whose SUBACK has not waited for the borrower: that SUBACK was sent before the loan began
//! (`propagation.rs`), and it has waited for the lender, unless the lender's catch-up came later.

use super::{propagation::MEMBERS_VALIDITY, update::FollowedRoutes};
use crate::{
    config::{READ_ATTEMPT_TIMEOUT, UNAVAILABLE_RETRY_DELAY},
    groups::Groups,
    payload,
};
use bytes::Bytes;
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, Incarnation, LogIndex, Owner, formats};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[derive(Serialize, Deserialize)]
struct LoanRequest {
    /// The lender's incarnation, which must have caught up.
    incarnation: Incarnation,
    after: String,
}

/// The index that the lender's filters reflect, and a page of them. An empty page is the last one.
type LoanPage = (LogIndex, Vec<String>);

/// Returns the filters of the group, and their index. Call it once this node's registration is applied. Retries until
/// a node lends them.
pub(super) async fn borrow(groups: &Groups, group: InboxGroup) -> (LogIndex, Vec<String>) {
    sleep(2 * MEMBERS_VALIDITY).await;

    loop {
        if groups.can_write_format(formats::BORROWED_ROUTES) {
            let alive = Vec::from_iter(groups.cluster().replica().read().state.alive_incarnations());
            for (node, incarnation) in alive.into_iter().filter(|(node, _)| *node != groups.me()) {
                if let Some(loan) = borrow_from(groups, group, Owner { node, incarnation }).await {
                    return loan;
                }
            }
        }

        sleep(UNAVAILABLE_RETRY_DELAY).await;
    }
}

async fn borrow_from(groups: &Groups, group: InboxGroup, lender: Owner) -> Option<(LogIndex, Vec<String>)> {
    let mut filters: Vec<String> = Vec::new();
    let mut first_index = None;
    loop {
        let after = filters.last().cloned().unwrap_or_default();
        let request = LoanRequest { incarnation: lender.incarnation, after };
        let request = payload::encode_as(formats::BORROWED_ROUTES, &request).ok()?.into();

        let kind = Kind::InboxRoutesLoan as u32;
        let group = GroupId::inbox_group(group).0;
        let reply = groups.mesh().call(lender.node, kind, group, 0, request, READ_ATTEMPT_TIMEOUT).await.ok()?;
        let (index, page): LoanPage = payload::decode_up_to(formats::BORROWED_ROUTES, &reply).ok()?;

        // Pages from different times could lack a filter that has replaced another.
        (*first_index.get_or_insert(index) == index).then_some(())?;
        if page.is_empty() {
            return Some((index, filters));
        }

        filters.extend(page);
    }
}

/// `caught_up` is this node's incarnation, once that has caught up.
pub(super) fn lend(followed: &FollowedRoutes, caught_up: Option<Incarnation>, request: &[u8]) -> Result<Bytes, String> {
    let LoanRequest { incarnation, after } =
        payload::decode_up_to(formats::BORROWED_ROUTES, request).map_err(|error| error.to_string())?;

    let page = followed.lend(&after).filter(|_| caught_up == Some(incarnation));
    let page: LoanPage = page.ok_or("this node does not know all routes of the group")?;
    payload::encode_as(formats::BORROWED_ROUTES, &page).map(Bytes::from).map_err(|error| error.to_string())
}
