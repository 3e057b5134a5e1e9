//! Repairs a status table after it has lost rows, and finds its online clients that have no record, as after a restore.
//!
//! It only requests resyncs, so each correction is in order with the events of a client that connects meanwhile.

use super::{initial_load::is_loading, propose, request, requests_for, status_sinks};
use crate::{Integration, leader::GroupLeader, shared::CHECK_INTERVAL};
use rollcall_connectors::postgres::{OnlineRows, TableIdentity};
use rollcall_inbox::{ResyncAction, ResyncUpdate};
use rollcall_presence::ClientSelection;
use rollcall_resources::integration::{CompiledSink, SinkTarget};
use rollcall_types::{ClientId, InboxGroup, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

/// Later passes find the rows that came from elsewhere, such as the cluster that a restored one replaces.
const PASS_INTERVAL: Duration = Duration::from_secs(3_600);
const IDENTITY_INTERVAL: Duration = Duration::from_secs(3);
const PAGE_DELAY: Duration = Duration::from_millis(50);
const FAILURE_DELAY: Duration = Duration::from_secs(5);

pub(crate) async fn run(leader: &GroupLeader, name: &Arc<str>, sink: &CompiledSink) {
    let SinkTarget::Postgres(settings) = &sink.target else { return };
    if !sink.enabled || settings.online_column.is_none() || leader.group != InboxGroup::for_partition(PartitionId(0)) {
        return;
    }
    let (node, context, pass_due) = (&leader.node, leader.context(name, leader.group.0), Notify::new());
    let await_rule = || async {
        while !status_sinks(node).contains(name) {
            // Records may expire while the rule is disabled.
            pass_due.notify_one();
            sleep(CHECK_INTERVAL).await;
        }
    };
    let check_identity = async {
        let mut has_checked = false;
        loop {
            await_rule().await;
            // The sink's delivery reports the failures of the database.
            if let Ok(changed) = TableIdentity::if_changed(settings, context.clone()).await {
                let is_first_check = !std::mem::replace(&mut has_checked, true);
                let is_loaded = match changed {
                    Some(identity) => load(node, name, sink, identity, is_first_check).await,
                    None => false,
                };
                if is_loaded || is_first_check {
                    pass_due.notify_one();
                }
            }
            sleep(IDENTITY_INTERVAL).await;
        }
    };
    let correct_rows = async {
        loop {
            let _ = timeout(PASS_INTERVAL, pass_due.notified()).await;
            await_rule().await;
            check_table(node, name, OnlineRows::new(settings, context.clone())).await;
        }
    };
    tokio::join!(check_identity, correct_rows);
}

/// Returns true if a load has started.
async fn load(
    node: &Integration,
    name: &Arc<str>,
    sink: &CompiledSink,
    identity: TableIdentity,
    is_first_check: bool,
) -> bool {
    if sink.load_destination.is_none() {
        drop(identity.store().await);
        return false;
    }
    let is_first_load = identity.is_first && is_first_check && is_loading(node, name, sink).await == Ok(true);
    let has_started =
        (is_first_load || request(node, name, Vec::new()).await.is_ok()) && identity.store().await.is_ok();
    if has_started {
        tracing::info!(sink = &**name, "loading a status table that is new or may have lost rows");
    }
    has_started
}

/// Like the sink's delivery, it waits for the database without limit.
async fn check_table(node: &Integration, sink: &str, mut rows: OnlineRows<'_>) {
    let mut has_warned = false;
    while let Some(page) = rows.next_page().await.transpose() {
        match page {
            Ok(ids) => {
                let ids = ids.iter().filter_map(|id| ClientId::new(id).ok()).collect();
                for update in requests_for(node, sink, ids) {
                    while request_unknown(node, update.clone()).await.is_none() {
                        sleep(FAILURE_DELAY).await;
                    }
                }
                sleep(PAGE_DELAY).await;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(sink, error = ?error.message, "cannot check the status table; retrying");
                }
                sleep(FAILURE_DELAY).await;
            }
        }
    }
}

/// Proposes the request for those of its clients that have no record. Returns `None` if it must be repeated.
async fn request_unknown(node: &Integration, update: ResyncUpdate) -> Option<()> {
    let ResyncUpdate { partition, sink, action: ResyncAction::Request(mut ids) } = update else { return Some(()) };
    let mut unknown = Vec::new();
    while !ids.is_empty() {
        let selection = ClientSelection::Listed(ids.clone());
        let found = node.replication.queries().last_transitions(partition, selection).await.ok()?.clients;
        ids = ids.get(found.len()..)?.to_vec();
        unknown.extend(found.into_iter().filter(|(_, last)| last.is_none()).map(|(id, _)| id));
    }
    if unknown.is_empty() {
        return Some(());
    }
    propose(node, ResyncUpdate { partition, sink, action: ResyncAction::Request(unknown) }).await.ok()?.then_some(())
}
