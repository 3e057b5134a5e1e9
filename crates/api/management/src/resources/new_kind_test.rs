//! Defines a kind that no other file knows, and drives it through the operations, the catalog and the OpenAPI document.

use super::{
    openapi,
    operations::{ResourceError, ResourceOperations, Written},
};
use crate::detailed_problem::DetailedProblem;
use async_trait::async_trait;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use rollcall_cluster::{
    Actor, BootstrapMember, ClusterBootstrap, ClusterChange, ClusterCommand, ClusterOutcome, ClusterRefusal,
    ClusterState, Condition, DirectoryId, ManagedRequest, NodeAddresses, ResourceKey,
};
use rollcall_contracts::{
    AccessChangeRequest, AccessControl, Account, ChangeUnavailable, HashedPassword, IssuedToken, Role,
};
use rollcall_resources::{DynResourceKind, InvalidResource, ResourceCatalog, ResourceKind};
use rollcall_types::{ClusterTime, LogIndex, NodeId, NodeName, PartitionId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

struct WebhookKind;

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Webhook {
    url: String,
    auth: Option<Auth>,
    fallback: Option<String>,
    #[serde(default)]
    compress: bool,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Auth {
    #[schema(required = true)]
    password: Option<String>,
}

impl ResourceKind for WebhookKind {
    const PATH: &'static str = "webhooks";
    const SINGULAR: &'static str = "webhook";
    const DESCRIPTION: &'static str = "Calls a URL.";
    const WRITE_ROLE: Role = Role::Operator;
    const COUNT_MAX: u32 = 2;
    const BODY_BYTES_MAX: usize = 200;
    const SECRET_FIELDS: &'static [&'static str] = &["auth.password"];

    type Body = Webhook;
    /// The name and password of each webhook.
    type Compiled = Vec<String>;

    fn example() -> Value {
        json!({"url": "http://a", "auth": {"password": "hunter2"}})
    }

    fn validate(body: &Webhook) -> Result<(), InvalidResource> {
        if body.url.starts_with("http") { Ok(()) } else { Err(InvalidResource::new("url", "must begin with http")) }
    }

    fn uses(body: &Webhook) -> Vec<ResourceKey> {
        body.fallback.iter().map(|name| ResourceKey::new(Self::PATH, name)).collect()
    }

    fn format_version(body: &Webhook) -> u8 {
        if body.compress { 11 } else { 10 }
    }

    fn compile(entries: Vec<(String, Webhook)>) -> Vec<String> {
        let password = |webhook: Webhook| webhook.auth.and_then(|auth| auth.password).unwrap_or_default();
        entries.into_iter().map(|(name, webhook)| format!("{name}:{}", password(webhook))).collect()
    }
}

const KIND: DynResourceKind = DynResourceKind::of::<WebhookKind>();

/// A cluster of one node, with the real state machine.
struct Node {
    state: Mutex<ClusterState>,
    /// What reads see until the node catches up.
    stale: Mutex<Option<ClusterState>>,
    /// A body that another caller writes to "a" just before the next change.
    concurrent: Mutex<Option<Value>>,
    catalog: ResourceCatalog,
    caller: Account,
}

impl Node {
    fn new() -> Self {
        let id = NodeId(1);
        let name = NodeName("n1".into());
        let directory = DirectoryId([1; 16]);
        let bootstrap = ClusterBootstrap {
            cluster_id: String::new(),
            name: "main".into(),
            partitions: 1,
            replicas: 1,
            lease_ms: 4000,
            members: vec![BootstrapMember { id, name, directory, addresses: NodeAddresses::default() }],
            placement: [(PartitionId(0), vec![id])].into(),
            users: Vec::new(),
            policies: Vec::new(),
            offline_record_keep_s: 60,
        };

        let caller = Account::new("op", Role::Operator);
        let node = Node {
            state: Mutex::default(),
            stale: Mutex::default(),
            concurrent: Mutex::default(),
            catalog: ResourceCatalog::default(),
            caller,
        };

        node.apply(ClusterChange::Form(Box::new(bootstrap)));
        node.apply(ClusterChange::FoundInboxes { asked: [id].into() });
        node.apply(ClusterChange::AdoptFormat { version: 7, asked: [id].into() });
        node
    }

    fn apply(&self, change: ClusterChange) -> ClusterOutcome {
        let mut state = self.state.lock();
        let index = LogIndex(state.applied().0 + 1);
        let outcome = state.apply(index, ClusterCommand { at: ClusterTime(1), change });
        self.catalog.update(state.resources().clone());
        outcome
    }

    fn operations(&self) -> ResourceOperations<'_> {
        ResourceOperations { kind: &KIND, access: self, caller: &self.caller, source: "", review: None, limits: None }
    }

    fn put(&self, name: &str, body: Value) -> Result<Written, ResourceError> {
        self.operations().put(name, body, Condition::Always, None).now_or_never().unwrap()
    }

    fn delete(&self, name: &str) -> Result<(), ResourceError> {
        self.operations().delete(name, Condition::Always).now_or_never().unwrap()
    }
}

#[async_trait]
impl AccessControl for Node {
    fn inspect_state(&self, look: &mut dyn FnMut(&ClusterState)) -> bool {
        look(self.stale.lock().as_ref().unwrap_or(&*self.state.lock()));
        true
    }

    async fn catch_up(&self) -> Result<(), ChangeUnavailable> {
        *self.stale.lock() = None;
        Ok(())
    }

    fn now(&self) -> ClusterTime {
        ClusterTime(1)
    }

    async fn change(&self, asked: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        let concurrent = self.concurrent.lock().take();
        if let Some(body) = concurrent {
            self.put("a", body).unwrap();
        }
        let request = self.state.lock().applied().0;
        let managed = ManagedRequest { by: Actor::default(), request, only_if: asked.only_if, change: asked.change };
        Ok(self.apply(ClusterChange::Manage(Box::new(managed))))
    }

    async fn hash_password(&self, _: String) -> Result<HashedPassword, ChangeUnavailable> {
        Err(ChangeUnavailable)
    }

    async fn has_password(&self, _: rollcall_cluster::User, _: String) -> Result<bool, ChangeUnavailable> {
        Err(ChangeUnavailable)
    }

    fn issue_token(&self) -> IssuedToken {
        unreachable!("resources need no tokens")
    }
}

/// Returns the status and the detail of the error response.
fn response(error: ResourceError, name: &str) -> String {
    let problem: Value = serde_json::from_slice(DetailedProblem::of(error, &KIND, name).response().body()).unwrap();
    format!("{} {}", problem["status"], problem["detail"].as_str().unwrap())
}

#[test]
fn a_secret_is_compiled_but_never_shown_and_survives_a_write_that_omits_it() {
    let node = Node::new();
    let compiled = node.catalog.watch::<WebhookKind>();
    let written = node.put("a", WebhookKind::example()).unwrap();
    let mut shown =
        json!({"name": "a", "revision": 1, "url": "http://a", "auth": {}, "fallback": null, "compress": false});
    assert_eq!((written.is_new, json!(written.resource)), (true, shown.clone()));
    assert_eq!(json!(node.operations().list().unwrap()), json!([shown]));
    assert_eq!(node.put("a", shown.clone()).unwrap().resource.tag, written.resource.tag, "nothing has changed");

    shown["url"] = json!("http://b");
    node.put("a", shown.clone()).unwrap();
    assert_eq!(**compiled.load(), ["a:hunter2"]);
    assert!(!format!("{:?}", node.state.lock()).contains("hunter2"));

    shown["auth"]["password"] = json!(1234);
    let error = node.put("a", shown.clone()).unwrap_err();
    assert_eq!(response(error, "a"), "422 auth.password: expected a string, found an integer");
    shown["auth"]["password"] = Value::Null;
    node.put("a", shown).unwrap();
    assert_eq!(**compiled.load(), ["a:"]);
}

#[test]
fn a_write_that_keeps_a_secret_still_honours_its_precondition() {
    let node = Node::new();
    node.put("a", WebhookKind::example()).unwrap();
    let body = json!({"url": "http://b", "auth": {}});
    let result = node.operations().put("a", body, Condition::Absent, None).now_or_never().unwrap();
    assert_eq!(result.unwrap_err(), ResourceError::Refused(ClusterRefusal::ConditionFailed));
}

#[test]
fn a_write_keeps_the_newest_secret_despite_a_lagging_node_or_a_concurrent_write() {
    let node = Node::new();
    let compiled = node.catalog.watch::<WebhookKind>();
    let before = node.state.lock().clone();
    let omitted = json!({"url": "http://b", "auth": {}});
    node.put("a", WebhookKind::example()).unwrap();
    *node.stale.lock() = Some(before);
    assert!(!node.put("a", omitted.clone()).unwrap().is_new);
    assert_eq!(**compiled.load(), ["a:hunter2"]);

    *node.concurrent.lock() = Some(json!({"url": "http://c", "auth": {"password": "newer"}}));
    let written = node.put("a", omitted.clone()).unwrap().resource;
    assert_eq!(written.body.fields["url"], "http://b");
    assert_eq!(**compiled.load(), ["a:newer"]);

    *node.concurrent.lock() = Some(WebhookKind::example());
    let result =
        node.operations().put("a", omitted, Condition::Tagged(vec![written.tag]), None).now_or_never().unwrap();
    assert_eq!(result.unwrap_err(), ResourceError::Refused(ClusterRefusal::ConditionFailed));
}

#[test]
fn the_catalog_compiles_in_the_order_of_change_and_only_after_a_change() {
    let node = Node::new();
    node.put("b", json!({"url": "http://b"})).unwrap();

    let older = node.state.lock().resources().clone();
    node.put("a", json!({"url": "http://a"})).unwrap();

    let compiled = node.catalog.watch::<WebhookKind>();
    let before = compiled.load_full();
    assert_eq!(*before, ["b:", "a:"]);

    node.put("b", json!({"url": "http://b"})).unwrap();
    node.catalog.update(older);
    assert!(Arc::ptr_eq(&before, &node.catalog.watch::<WebhookKind>().load_full()));

    node.put("b", json!({"url": "http://c"})).unwrap();
    assert_eq!(**compiled.load(), ["a:", "b:"]);

    node.delete("a").unwrap();
    assert_eq!(**compiled.load(), ["b:"]);
}

#[test]
fn the_uses_limits_format_and_roles_of_the_kind_are_enforced() {
    let mut node = Node::new();
    let refused = |name: &str, body: Value| response(node.put(name, body).unwrap_err(), name);
    let with_fallback = json!({"url": "http://b", "fallback": "a"});
    let missing = r#"409 webhook "b" uses webhooks/a, which does not exist; create it first"#;
    assert_eq!(refused("b", with_fallback.clone()), missing);

    node.put("a", WebhookKind::example()).unwrap();
    node.put("b", with_fallback).unwrap();

    let in_use = r#"409 webhook "a" is used by webhooks/b; change or delete that first"#;
    assert_eq!(response(node.delete("a").unwrap_err(), "a"), in_use);
    assert_eq!(refused("c", WebhookKind::example()), "409 the limit of 2 webhooks is reached; delete one first");
    assert_eq!(refused("a", json!({"url": "ftp://a"})), "422 url: must begin with http");
    assert!(refused("a", json!({"url": "http".repeat(50)})).ends_with("but the limit is 200"));
    assert!(refused("a", json!({"url": "http://a", "compress": true})).contains("uses stored format 11"));

    node.caller.role = Role::Viewer;
    assert_eq!(node.delete("b"), Err(ResourceError::RoleTooLow));
}

#[test]
fn the_openapi_document_has_the_paths_and_the_schema_of_the_kind() {
    let mut document = utoipa::openapi::OpenApiBuilder::new().build();
    openapi::describe(&mut document, &KIND);

    let document = json!(document);
    assert!(document["paths"]["/api/v1/webhooks"]["get"].is_object());
    assert_eq!(document["paths"]["/api/v1/webhooks/{name}"].as_object().unwrap().len(), 3);

    let schema = &document["components"]["schemas"]["Webhook"];
    assert_eq!((&schema["type"], &schema["examples"][0]), (&json!("object"), &WebhookKind::example()));

    let auth = &schema["properties"]["auth"];
    assert_eq!((&auth["required"], &auth["properties"]["password"]["writeOnly"]), (&json!([]), &json!(true)));
}
