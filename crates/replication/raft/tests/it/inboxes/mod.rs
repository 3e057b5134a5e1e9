//! Inboxes in real groups, and what their tests share.

mod reads;
mod relay;
mod routes;
mod writes;

use crate::cluster::{Cluster, TestNode, WITHIN, eventually, id};
use rollcall_contracts::{InboxLog as _, PendingOutcome};
use rollcall_inbox::{
    Attach, AttachResult, InboxQueryResponse, InboxReadRequest, Operation, Outcome, Publish, Query, Reader, Recipients,
    SessionView, Subscription,
};
use rollcall_types::{Epoch, GroupId, InboxGroup, Incarnation, LogIndex, Message, MessageProperties, QoS};
use std::sync::Arc;
use tokio::time::timeout;

const GROUP: InboxGroup = InboxGroup(0);

async fn soon<T>(what: impl Future<Output = T>) -> T {
    timeout(WITHIN, what).await.expect("in time")
}

async fn leader(cluster: &Cluster, group: InboxGroup) -> &TestNode {
    let leads =
        |node: &&TestNode| node.replication.groups().handle(GroupId::inbox_group(group)).is_some_and(|h| h.is_leader());
    eventually("one leader", || cluster.nodes.values().filter(leads).count() == 1).await;
    cluster.nodes.values().find(leads).unwrap()
}

fn follower(cluster: &Cluster, group: InboxGroup) -> &TestNode {
    let follows =
        |node: &&TestNode| node.replication.groups().inbox_replica(group).is_some_and(|r| !r.handle().is_leader());
    cluster.nodes.values().find(follows).unwrap()
}

fn without_replica(cluster: &Cluster, group: InboxGroup) -> &TestNode {
    cluster.nodes.values().find(|node| node.replication.groups().inbox_replica(group).is_none()).unwrap()
}

fn propose(node: &TestNode, group: InboxGroup, operation: Operation) -> PendingOutcome {
    node.replication.inboxes().propose(group, Incarnation(1), operation)
}

async fn attach(node: &TestNode, group: InboxGroup, client: &str, epoch: u64) -> AttachResult {
    let attach = Attach {
        client_id: id(client),
        epoch: Epoch(epoch),
        session: Epoch(1),
        username: "user0".into(),
        identity: Vec::new(),
        expiry_s: 3600,
        expects_import: false,
    };

    match soon(propose(node, group, Operation::Attach(Box::new(attach)))).await {
        Ok(Outcome::Attached(attached)) => *attached,
        other => panic!("{other:?}"),
    }
}

fn subscription(filter: String) -> Subscription {
    Subscription {
        filter,
        qos: QoS::ExactlyOnce,
        no_local: false,
        retain_as_published: false,
        subscription_id: None,
        retained: None,
    }
}

/// A connected client that wants every message.
async fn subscriber(node: &TestNode, group: InboxGroup, client: &str) -> AttachResult {
    let attached = attach(node, group, client, 1).await;
    let subscribe = Operation::Subscribe(attached.attachment, vec![subscription("#".to_owned())]);
    assert!(matches!(soon(propose(node, group, subscribe)).await, Ok(Outcome::Subscribed(_))));
    attached
}

/// A message whose topic is its number.
fn message(number: u16, bytes: usize) -> Publish {
    let properties = MessageProperties { expiry_s: Some(600), ..MessageProperties::default() };
    let message = Message {
        topic: number.to_string(),
        payload: vec![7; bytes],
        qos: QoS::ExactlyOnce,
        retain: false,
        properties,
    };

    Publish {
        message: Arc::new(message),
        publisher: None,
        id: 0,
        to: Recipients { plain: true, ..Recipients::default() },
    }
}

fn publish(node: &TestNode, group: InboxGroup, number: u16, bytes: usize) -> PendingOutcome {
    propose(node, group, Operation::Publish(message(number, bytes)))
}

async fn session(node: &TestNode, group: InboxGroup, client: &str) -> (LogIndex, SessionView) {
    soon(async {
        loop {
            if let Ok((index, InboxQueryResponse::Sessions(mut found))) =
                node.replication.inboxes().query(group, Query::Session(id(client))).await
            {
                return (index, found.remove(0));
            }
        }
    })
    .await
}

fn ask(client: &str, from: u64) -> InboxReadRequest {
    InboxReadRequest { reader: Reader::Client(id(client)), from, max_messages: u32::MAX, max_bytes: u32::MAX }
}

/// All that is committed to a client's inbox.
async fn inbox(node: &TestNode, group: InboxGroup, client: &str) -> Vec<Arc<Message>> {
    let (index, _) = session(node, group, client).await;
    let mut messages = Vec::new();
    let mut from = 0;
    loop {
        let page =
            node.replication.inboxes().read(group, index, vec![ask(client, from)]).await.unwrap().remove(0).unwrap();
        messages.extend(page.items.into_iter().map(|item| item.message.unwrap()));
        from = page.next;

        if !page.has_more {
            return messages;
        }
    }
}

fn numbers(messages: &[Arc<Message>]) -> Vec<u16> {
    messages.iter().map(|message| message.topic.parse().unwrap()).collect()
}
