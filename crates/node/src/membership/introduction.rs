//! A node with a data directory introduces itself before it takes part in its cluster again, and whenever its registration is
//! held up: its directory may be a copy, an old one, or one that the others have given up. Why they object is decided by
//! `cluster::Introduction`.

use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_cluster::{Introduction, Objection};
use rollcall_forwarding::Forwarder;
use rollcall_mesh::Mesh;
use rollcall_raft::{
    Replication,
    payload::{self, LIVENESS_FORMAT_VERSION},
};
use rollcall_serving::OtherMembers;
use rollcall_storage::Store;
use rollcall_types::GroupId;
use rollcall_types::Incarnation;
use std::collections::BTreeMap;
use std::sync::Weak;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

/// One member's answer is waited for this long.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Pause before the members are asked again whether another process still lives.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// What an answer may have been under way, beside the time that it reports.
const ON_THE_WAY: Duration = Duration::from_millis(500);

/// This process as it introduces itself.
pub(crate) struct Introducing {
    pub(crate) mesh: Arc<Mesh>,
    /// Where members were, or are to be found.
    pub(crate) addresses: BTreeSet<String>,
    /// With the logs as they were at the start.
    pub(crate) introduction: Introduction,
    pub(crate) store: Weak<Store>,
}

impl Introducing {
    /// Returns once no member that answers objects. Where another process of this directory lived a moment ago, it may have
    /// died since; where it lives on, this one must not.
    ///
    /// # Errors
    /// When this process must not take part.
    pub(crate) async fn introduce(&self) -> Result<(), Objection> {
        let begun = Instant::now();
        loop {
            match self.ask().await {
                None => return Ok(()),
                Some(Objection::InUse { heard_ms }) => {
                    if begun.elapsed() > Duration::from_millis(heard_ms) + ON_THE_WAY {
                        return Err(Objection::InUse { heard_ms });
                    }
                }
                Some(objection) => return Err(objection),
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// What weighs most of all that is objected. Members that are silent, or of an earlier release, object to nothing.
    pub(crate) async fn ask(&self) -> Option<Objection> {
        let ends_now = || self.store.upgrade().map(|store| store.log_ends()).unwrap_or_default();
        ask_while_logs_grow(&self.introduction.log_ends, ends_now, |log_ends| self.ask_once(log_ends)).await
    }

    async fn ask_once(&self, log_ends: LogEnds) -> Option<Objection> {
        let introduction = Introduction { log_ends, ..self.introduction.clone() };
        let request = Bytes::from(payload::encode_as(LIVENESS_FORMAT_VERSION, &introduction).ok()?);
        let asked = self.addresses.iter().map(|address| self.mesh.join(address, request.clone(), ANSWER_WITHIN));
        let answers = join_all(asked).await;
        let said = |bytes: Bytes| payload::decode_up_to::<Option<Objection>>(LIVENESS_FORMAT_VERSION, &bytes).ok();
        answers.into_iter().filter_map(|answer| said(answer.ok()?)?).min()
    }
}

type LogEnds = BTreeMap<GroupId, u64>;

/// A node that takes part goes on acknowledging entries, so a log that has changed since the start is not to be judged by its
/// end. Asks again at most once for each log.
async fn ask_while_logs_grow<F: Future<Output = Option<Objection>>>(
    at_start: &LogEnds,
    now: impl Fn() -> LogEnds,
    ask: impl Fn(LogEnds) -> F,
) -> Option<Objection> {
    let excuse_changed = |mut ends: LogEnds| {
        let changed = now().into_iter().filter(|(group, end)| at_start.get(group) != Some(end));
        ends.extend(changed.map(|(group, _)| (group, u64::MAX)));
        ends
    };
    let mut ends = excuse_changed(at_start.clone());
    loop {
        let objection = ask(ends.clone()).await;
        let later = excuse_changed(ends.clone());
        if objection != Some(Objection::OldDirectory) || later == ends {
            return objection;
        }
        ends = later;
    }
}

/// [`OtherMembers`] over the mesh.
pub(crate) struct MeshMembers {
    pub(crate) introducing: Introducing,
    pub(crate) forwarder: Arc<Forwarder>,
}

#[async_trait::async_trait]
impl OtherMembers for MeshMembers {
    async fn introduce(&self) -> Result<(), Objection> {
        self.introducing.introduce().await
    }

    async fn objection(&self) -> Option<Objection> {
        self.introducing.ask().await
    }

    async fn routes_known(&self, incarnation: Incarnation) {
        self.forwarder.begun(incarnation).await;
    }
}

/// Answers a node that introduces itself; `None` where this is another request.
pub(crate) fn answer(replication: &Replication, request: &[u8]) -> Option<Result<Bytes, String>> {
    let (LIVENESS_FORMAT_VERSION, body) = payload::version(request, LIVENESS_FORMAT_VERSION).ok()? else { return None };
    let judge = || {
        let introduction: Introduction = payload::decode_body(body).map_err(|e| e.to_string())?;
        let groups = replication.groups();
        let acknowledged = groups.matched_by(introduction.node);
        let applied = groups.cluster().replica().read();
        let heard_ms = |owner| groups.living().heard_ago_ms_at_most(owner);
        let objection = introduction.objection(&applied.state, heard_ms, &acknowledged);
        if let Some(objection) = &objection {
            tracing::info!(node = %introduction.node, ?objection, "a node that comes back is told to stay away");
        }
        payload::encode_as(LIVENESS_FORMAT_VERSION, &objection).map(Bytes::from).map_err(|e| e.to_string())
    };
    Some(judge())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn a_log_that_grows_during_the_question_is_no_old_one_and_one_that_stays_behind_is() {
        for (grows_to, objection) in [(9, None), (5, Some(Objection::OldDirectory))] {
            let end = Cell::new(5);
            let ends = || LogEnds::from([(GroupId(1), end.get())]);
            let leader = |said: LogEnds| {
                end.set(grows_to);
                std::future::ready((said[&GroupId(1)] < 9).then_some(Objection::OldDirectory))
            };
            assert_eq!(ask_while_logs_grow(&ends(), ends, leader).await, objection);
        }
    }
}
