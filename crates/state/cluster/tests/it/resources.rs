//! Replicated resources: limits, preconditions, `uses`, batches, restore and stored bytes.

use crate::access::{Cluster, by};
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, Condition, ManagedChange, RESOURCE_BYTES_MAX,
    ResourceBatch, ResourceBody, ResourceChange, ResourceContent, ResourceKey, ResourcePut, RestoreStep, RestoredItem,
    StoredResource,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{BackupId, NodeId};

const KIND: &str = "sinks";
const COUNT_MAX: u32 = 3;
const BACKUP: BackupId = BackupId([7; 16]);

fn with_format_7() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version: 7, asked: [NodeId(1)].into() });
    cluster
}

fn key(name: &str) -> ResourceKey {
    ResourceKey::new(KIND, name)
}

fn resource(name: &str, body: &str, uses: &[&str]) -> ResourcePut {
    let uses = uses.iter().map(|name| key(name)).collect();
    let content = ResourceContent { body: ResourceBody(body.into()), uses, format: 7 };
    ResourcePut { key: key(name), content, count_max: COUNT_MAX }
}

fn put(name: &str, body: &str, uses: &[&str]) -> ManagedChange {
    ManagedChange::PutResource(Box::new(resource(name, body, uses)))
}

fn delete(name: &str) -> ManagedChange {
    ManagedChange::DeleteResource(key(name))
}

fn batch(changes: impl IntoIterator<Item = ResourceChange>) -> ManagedChange {
    let changes = changes.into_iter().map(|change| (Condition::Always, change));
    ManagedChange::ChangeResources(ResourceBatch(changes.collect()))
}

fn refused(refusal: ClusterRefusal) -> ClusterOutcome {
    ClusterOutcome::Refused(refusal)
}

fn change_order(state: &ClusterState) -> Vec<&str> {
    state.resources().of_kind(KIND).unwrap().in_change_order().into_iter().map(|(name, _)| name.as_str()).collect()
}

fn step(step: RestoreStep) -> ClusterChange {
    ClusterChange::Restore(Box::new(step))
}

fn begin() -> ClusterChange {
    step(RestoreStep::Begin { backup: BACKUP, partitions: 1, by: by("root"), attempt: 1 })
}

fn accounts(items: Vec<RestoredItem>) -> ClusterChange {
    step(RestoreStep::Accounts { backup: BACKUP, number: 0, items })
}

fn complete() -> ClusterChange {
    step(RestoreStep::Complete { backup: BACKUP, accounts: 1 })
}

fn restored_item() -> RestoredItem {
    RestoredItem::Resource(
        key("a"),
        StoredResource { content: resource("a", "{}", &[]).content, tag: 300, revision: 5 },
    )
}

#[test]
fn a_resource_is_refused_until_the_cluster_has_adopted_the_format_of_its_body() {
    let mut newer = resource("a", "{}", &[]);
    newer.content.format = 11;
    let newer = ManagedChange::PutResource(Box::new(newer));
    assert_eq!(newer.format_version(), 11);
    assert_eq!(with_format_7().always(1, newer), refused(ClusterRefusal::OlderMembers));
}

#[test]
fn a_change_raises_the_revision_of_its_kind_but_not_that_of_permissions() {
    let mut cluster = with_format_7();
    let permissions = cluster.state.permissions_revision();

    for (request, change) in (1..).zip([put("a", "1", &[]), put("b", "not JSON", &[]), put("a", "2", &[])]) {
        assert_eq!(cluster.always(request, change), ClusterOutcome::Done);
    }

    assert_eq!(cluster.always(4, put("b", "not JSON", &[])), ClusterOutcome::Unchanged);
    assert_eq!(change_order(&cluster.state), ["b", "a"]);

    cluster.always(5, delete("a"));
    cluster.always(6, delete("b"));
    assert_eq!(cluster.always(7, delete("b")), refused(ClusterRefusal::UnknownResource));
    assert_eq!(cluster.state.resources().of_kind(KIND).unwrap().revision(), 5);
    assert_eq!(cluster.state.permissions_revision(), permissions);
}

#[test]
fn neither_the_audit_log_nor_debug_output_shows_a_body() {
    let mut cluster = with_format_7();
    cluster.always(1, put("a", "hunter2", &[]));
    let record = cluster.state.access().audit().back().unwrap();
    assert_eq!((&*record.action, &*record.object, &*record.detail), ("put_resource", "sinks/a", ""));
    assert!(!format!("{:?} {:?}", cluster.state, put("a", "hunter2", &[])).contains("hunter2"));
}

#[test]
fn a_tag_matches_one_version_only() {
    let mut cluster = with_format_7();
    cluster.ask(1, Condition::Absent, put("a", "1", &[]));
    let first = Condition::Tagged(vec![cluster.state.resources().get(&key("a")).unwrap().tag]);
    assert_eq!(cluster.ask(2, Condition::Absent, put("a", "2", &[])), refused(ClusterRefusal::ConditionFailed));
    assert_eq!(cluster.ask(3, first.clone(), put("a", "2", &[])), ClusterOutcome::Done);
    assert_eq!(cluster.ask(4, first, delete("a")), refused(ClusterRefusal::ConditionFailed));
}

#[test]
fn count_and_size_are_limited() {
    let mut cluster = with_format_7();
    for (request, name) in (1..).zip(["a", "b", "c"]) {
        cluster.always(request, put(name, "1", &[]));
    }
    assert_eq!(cluster.always(4, put("d", "1", &[])), refused(ClusterRefusal::TooMany { limit: COUNT_MAX }));

    let largest = "x".repeat(RESOURCE_BYTES_MAX);
    assert_eq!(cluster.always(5, put("a", &largest, &[])), ClusterOutcome::Done);
    assert_eq!(cluster.always(6, put("a", &(largest + "x"), &[])), refused(ClusterRefusal::ResourceTooLarge));

    let swap = batch([ResourceChange::Put(resource("d", "1", &[])), ResourceChange::Delete(key("a"))]);
    assert_eq!(cluster.always(7, swap), ClusterOutcome::Done);
}

#[test]
fn a_used_resource_cannot_be_deleted_and_a_missing_one_cannot_be_used() {
    let mut cluster = with_format_7();
    let missing = ClusterRefusal::UsedResourceMissing { key: key("a") };
    assert_eq!(cluster.always(1, put("b", "1", &["a"])), refused(missing));

    cluster.always(2, put("a", "1", &[]));
    cluster.always(3, put("b", "1", &["a"]));
    assert_eq!(cluster.always(4, delete("a")), refused(ClusterRefusal::ResourceInUse { by: key("b") }));

    cluster.always(5, put("b", "2", &[]));
    assert_eq!(cluster.always(6, delete("a")), ClusterOutcome::Done);
}

#[test]
fn a_batch_takes_effect_entirely_or_not_at_all_and_has_one_audit_record() {
    let mut cluster = with_format_7();
    let user = ResourceChange::Put(resource("b", "1", &["a"]));
    let used = ResourceChange::Put(resource("a", "1", &[]));
    let conditional = ResourceBatch(vec![(Condition::Always, used.clone()), (Condition::Present, user.clone())]);
    for (change, refusal) in [
        (batch([used.clone(), ResourceChange::Delete(key("x"))]), ClusterRefusal::UnknownResource),
        (batch([used.clone(), used.clone()]), ClusterRefusal::ResourceRepeated { key: key("a") }),
        (ManagedChange::ChangeResources(conditional), ClusterRefusal::ConditionFailed),
    ] {
        assert_eq!(cluster.always(1, change), refused(refusal));
        assert_eq!(cluster.state.resources().revision(), 0);
    }

    assert_eq!(cluster.always(2, batch([user, used])), ClusterOutcome::Done);
    assert_eq!(change_order(&cluster.state), ["b", "a"]);
    assert_eq!(cluster.always(3, batch(["a", "b"].map(key).map(ResourceChange::Delete))), ClusterOutcome::Done);

    let audit: Vec<_> = cluster.state.access().audit().iter().map(|one| (&*one.object, &*one.detail)).collect();
    assert_eq!(audit, [(KIND, "2 put, 0 deleted"), (KIND, "0 put, 2 deleted")]);

    cluster.apply(ClusterChange::AdoptFormat { version: 9, asked: [NodeId(1)].into() });
    cluster.always(4, put("a", "1", &[]));
    cluster.always(5, batch([ResourceChange::Put(resource("b", "1", &[])), ResourceChange::Delete(key("a"))]));
    let record = cluster.state.access().audit().iter().next_back().unwrap();
    assert_eq!(record.detail, "1 put, 1 deleted; put sinks/b; deleted sinks/a");
}

#[test]
fn a_restore_keeps_resources_and_their_order_of_change() {
    let mut old = with_format_7();
    for (request, change) in (1..).zip([put("c", "1", &[]), put("a", "1", &["c"]), put("b", "1", &[])]) {
        old.always(request, change);
    }
    assert_eq!(old.apply(begin()), refused(ClusterRefusal::NotEmpty));

    let mut new = with_format_7();
    new.apply(begin());
    new.apply(accounts(old.state.clone().into_restore_items().collect()));
    assert_eq!(new.state.resources().count(KIND), 0, "nothing takes effect before the end");

    new.apply(complete());
    assert_eq!(new.state.resources(), old.state.resources());

    new.always(9, put("a", "2", &[]));
    assert_eq!(change_order(&new.state), ["c", "b", "a"]);
}

#[test]
fn an_abandoned_restore_leaves_no_resources() {
    let mut cluster = with_format_7();
    let sections = cluster.state.sections();
    cluster.apply(begin());
    cluster.apply(accounts(vec![restored_item()]));
    cluster.apply(step(RestoreStep::Abandon { backup: BACKUP, attempt: 1 }));
    assert_eq!(cluster.state.sections(), sections);
}

#[test]
fn the_stored_bytes_of_resources_do_not_change() {
    let both = [ResourceChange::Put(resource("b", "{}", &["a"])), ResourceChange::Delete(key("c"))];
    let changes = [("put", put("b", "{}", &["a"])), ("delete", delete("c")), ("batch", batch(both))];
    hold_in(7, "resource-changes", &changes);

    let refusals = [
        ("unknown", ClusterRefusal::UnknownResource),
        ("in use", ClusterRefusal::ResourceInUse { by: key("b") }),
        ("a used one is missing", ClusterRefusal::UsedResourceMissing { key: key("a") }),
        ("too large", ClusterRefusal::ResourceTooLarge),
        ("twice in a batch", ClusterRefusal::ResourceRepeated { key: key("a") }),
    ];
    hold_in(7, "resource-refusals", &refusals);

    hold_in(7, "resource-restore", &[("a resource", restored_item())]);

    let mut cluster = with_format_7();
    cluster.apply(begin());
    cluster.apply(accounts(vec![restored_item()]));
    let staged = cluster.state.sections();
    cluster.apply(complete());
    let sections = [("during a restore", staged), ("in effect", cluster.state.sections())];
    hold_in(7, "resource-sections", &sections);
    for (_, sections) in sections {
        assert_eq!(ClusterState::default().with_sections(sections.clone()).sections(), sections);
    }
}
