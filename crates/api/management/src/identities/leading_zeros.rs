//! Finds new client ids that are known ones without their leading zeros, which a spreadsheet removes from numbers.

use super::effects::{STATUS_BATCH_MAX, with_retries};
use crate::call::Call;
use rollcall_contracts::ClientListQuery;
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{IdentityChange, IdentityOutcome, IdentityPageQuery};
use rollcall_types::{ClientId, PartitionId};
use std::collections::BTreeSet;

/// The length of an ICCID, the longest number that is commonly a client id.
const DIGITS_MAX: usize = 20;

/// Returns those of the new ids for which a client or an identity with more leading zeros exists.
pub(super) async fn find_shortened(call: &Call<'_>, new_ids: &[&ClientId]) -> Result<BTreeSet<ClientId>, Problem> {
    if new_ids.iter().all(|id| padded(id).next().is_none()) || !has_id_with_zero(call).await? {
        return Ok(BTreeSet::new());
    }

    let candidates = Vec::from_iter(new_ids.iter().flat_map(|id| padded(id).map(move |longer| (*id, longer))));

    let mut shortened = BTreeSet::new();
    for batch in candidates.chunks(STATUS_BATCH_MAX) {
        let ids = Vec::from_iter(batch.iter().map(|(_, longer)| longer.clone()));
        let (statuses, _) = with_retries(|| call.deps.queries.statuses(ids.clone())).await?;

        // Only a preview looks up many identities in one request.
        let deletions = Vec::from_iter(ids.into_iter().map(|id| (id, IdentityChange::Delete)));
        let (outcomes, _) = with_retries(|| call.deps.identities.preview(deletions.clone())).await?;

        for (((id, _), status), outcome) in batch.iter().zip(statuses).zip(outcomes) {
            if status.epoch.is_some() || outcome == IdentityOutcome::Deleted {
                shortened.insert((*id).clone());
            }
        }
    }

    Ok(shortened)
}

fn padded(id: &ClientId) -> impl Iterator<Item = ClientId> {
    let number = id.as_str();
    let is_number = number.bytes().all(|byte| byte.is_ascii_digit());
    let widths = (number.len() + 1..=DIGITS_MAX).filter(move |_| is_number);

    widths.filter_map(move |width| ClientId::new(&format!("{number:0>width$}")).ok())
}

/// Most clusters have none, and then need no lookup for each id.
async fn has_id_with_zero(call: &Call<'_>) -> Result<bool, Problem> {
    let clients = ClientListQuery { prefix: "0".to_owned(), limit: 1, ..ClientListQuery::default() };
    if !with_retries(|| call.deps.queries.clients(clients.clone())).await?.0.clients.is_empty() {
        return Ok(true);
    }

    let query = IdentityPageQuery { prefix: "0".to_owned(), after: String::new(), skip: 0, limit: 1 };
    for partition in (0..call.deps.identities.partitions()).map(PartitionId) {
        if !with_retries(|| call.deps.identities.page(partition, query.clone())).await?.0.identities.is_empty() {
            return Ok(true);
        }
    }

    Ok(false)
}
