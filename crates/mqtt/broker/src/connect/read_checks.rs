//! Selects a new connection's *read checks*: the permission checks that each message must pass before it is sent to the
//! client, in addition to the check at SUBSCRIBE.

use crate::{
    client_session::ClientSession,
    connection::read_checks::{ReadCheckScope, ReadChecks},
    delivery::shared::SharedDispatcher,
    resources::Resources,
};
use rollcall_contracts::{Account, Role, UnservedGroup};
use rollcall_session::Delivery;
use rollcall_types::QoS;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

pub(super) struct ReadCheckSelector {
    filter_at_delivery: bool,
    every_topic: Arc<ReadChecks>,
    resumed_login: Arc<ReadChecks>,
    new_login: Arc<ReadChecks>,
    point_to_point: Arc<ReadChecks>,
}

impl ReadCheckSelector {
    pub(super) fn new(resources: &Resources, shared: &Arc<SharedDispatcher>) -> Self {
        ReadCheckSelector {
            filter_at_delivery: resources.config.filter_at_delivery,
            every_topic: read_checks(resources, shared, ReadCheckScope::EveryTopic),
            resumed_login: read_checks(resources, shared, ReadCheckScope::ResumedLogin),
            new_login: read_checks(resources, shared, ReadCheckScope::NewLogin),
            point_to_point: read_checks(resources, shared, ReadCheckScope::PointToPoint),
        }
    }

    /// Returns the checks that each message must pass before it is sent to this client, or `None` if the check at
    /// SUBSCRIBE is enough.
    pub(super) fn select(
        &self,
        account: &Account,
        session: &ClientSession,
        is_resumed: bool,
    ) -> Option<Arc<ReadChecks>> {
        let checks_every_topic = match &session.inbox {
            Some(link) => link.group.requires_read_checks.load(Ordering::SeqCst),
            None => self.filter_at_delivery,
        };
        if checks_every_topic {
            return Some(self.every_topic.clone());
        }

        let is_viewer = account.role == Role::Viewer;
        match account.login {
            None => is_viewer.then(|| self.point_to_point.clone()),
            Some(_) if is_resumed || is_viewer => Some(self.resumed_login.clone()),
            Some(_) => Some(self.new_login.clone()),
        }
    }
}

fn read_checks(resources: &Resources, dispatcher: &Arc<SharedDispatcher>, scope: ReadCheckScope) -> Arc<ReadChecks> {
    let dispatcher = Arc::downgrade(dispatcher);
    let subscription_table = Arc::downgrade(&resources.subscriptions);
    let redispatch = move |Delivery { message, qos, group, .. }: &Delivery| {
        // A shared subscription's message that this member may not read goes to another member, except at QoS 0.
        if let Some(dispatcher) = dispatcher.upgrade()
            && let Some(group) = group
            && *qos > QoS::AtMostOnce
        {
            dispatcher.enqueue_orphan(
                message,
                UnservedGroup { group: group.clone(), tried: BTreeSet::new(), client_hash: 0 },
            );
        }
    };

    Arc::new(ReadChecks {
        admission: resources.admission.clone(),
        scope,
        grants_any_filter: scope == ReadCheckScope::EveryTopic && resources.config.filter_at_delivery,
        redispatch: Box::new(redispatch),
        subscriptions: Box::new(move |session| {
            subscription_table.upgrade().map(|table| table.export(session)).unwrap_or_default()
        }),
    })
}
