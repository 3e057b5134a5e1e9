//! Implements `--prune`: deletes the users and bridges that the imported files do not contain.

use super::{cluster::Cluster, summary::Summary};
use rollcall_api_model::{Consent, Resources, Role, SinkStatus, Users};
use rollcall_client::http::encode_segment;
use rollcall_import::{
    Location, Plan, Severity,
    mosquitto::{is_bridge_resource, is_earlier_import},
};
use rollcall_terminal::{failure::Failure, output::printable};
use std::collections::HashSet;

/// The maximum page size of `GET /users`.
const USERS_PER_PAGE: usize = 1000;
/// A resource comes before the one that it refers to.
const BRIDGE_KINDS: [&str; 3] = ["rules", "sinks", "sources"];

/// Fails if a line of the user list was skipped, because its user would be deleted. Call it before the import.
pub(super) fn check_all_users_known(plan: &Plan, summary: &Summary) -> Result<(), Failure> {
    let Some(user) = plan.users.first() else { return Ok(()) };
    let findings = summary.report.findings();
    match findings.iter().find(|finding| finding.severity == Severity::Skipped && finding.at.file == user.at.file) {
        Some(finding) => Err(Failure::new(format!(
            "nothing was imported: {} is skipped, so --prune could delete its user; correct or remove that line",
            finding.at
        ))),
        None => Ok(()),
    }
}

/// Fails if the cluster would reject a deletion. Call it before the import too.
pub(super) fn check_deletions(cluster: &Cluster, plan: &Plan, consent: &Consent) -> Result<(), Failure> {
    let mut rehearsed = Summary::default();
    prune(&cluster.rehearsal(), plan, &[], consent, &mut rehearsed)?;

    let rejected = rehearsed.report.findings().into_iter().filter(|finding| finding.severity == Severity::Skipped);
    let mut causes: Vec<String> = rejected.map(|finding| printable(&finding.reason).into_owned()).collect();
    if causes.is_empty() {
        return Ok(());
    }

    causes.push("nothing was imported".to_owned());
    Err(Failure::from_messages(causes))
}

/// A bridge that is still in the files keeps the parts of its earlier import until they are replaced and empty.
pub(super) fn prune(
    cluster: &Cluster,
    plan: &Plan,
    not_stored: &[String],
    consent: &Consent,
    summary: &mut Summary,
) -> Result<(), Failure> {
    // An import without users has no list of them, so it deletes none.
    if let Some(user) = plan.users.first() {
        prune_users(cluster, plan, &Location { line: None, ..user.at.clone() }, consent, summary)?;
    }

    let Some(at) = &plan.bridges_from else { return Ok(()) };
    for kind in BRIDGE_KINDS {
        let Some(stored) = cluster.get::<Resources>(kind)? else { continue };
        for name in stored.items.iter().map(|item| item.name.as_str()) {
            let is_planned = plan.resources.iter().any(|kept| kept.kind == kind && kept.name == name);
            if is_planned || !is_bridge_resource(name) {
                continue;
            }

            let has_successor = plan.resources.iter().any(|planned| is_earlier_import(name, &planned.name));
            if not_stored.iter().any(|planned| is_earlier_import(name, planned)) {
                summary.report.differs(at, format!("{kind}/{name} is kept, because its replacement is not stored"));
            } else if kind == "sinks" && has_successor && has_records(cluster, name)? {
                summary.report.differs(at, format!("{kind}/{name} is kept, because it has records; delete it later"));
            } else {
                delete(cluster, (kind, name), at, consent, summary)?;
            }
        }
    }

    Ok(())
}

fn has_records(cluster: &Cluster, sink: &str) -> Result<bool, Failure> {
    let status: SinkStatus = cluster.get(&format!("sinks/{}/status", encode_segment(sink)))?.unwrap_or_default();
    Ok(status.pending > 0 || status.dead > 0)
}

fn prune_users(
    cluster: &Cluster,
    plan: &Plan,
    at: &Location,
    consent: &Consent,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let kept: HashSet<&str> = plan.users.iter().map(|user| user.name.as_str()).collect();
    let mut path = format!("users?limit={USERS_PER_PAGE}");
    loop {
        let page: Users = cluster.get(&path)?.unwrap_or_default();
        let clients = page.users.iter().filter(|user| user.role == Role::Client);
        for name in clients.map(|user| user.username.as_str()).filter(|name| !kept.contains(name)) {
            delete(cluster, ("users", name), at, consent, summary)?;
        }

        let Some(next) = &page.next else { return Ok(()) };
        path = format!("users?limit={USERS_PER_PAGE}&after={}", encode_segment(next));
    }
}

fn delete(
    cluster: &Cluster,
    (kind, name): (&'static str, &str),
    at: &Location,
    consent: &Consent,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let deleted = cluster.delete(&format!("{kind}/{}", encode_segment(name)), consent)?;
    if deleted.is_ok() {
        summary.report.differs(at, format!("{kind}/{name} is not in this import, so --prune deletes it"));
    }
    summary.record(kind, at, "deleted", deleted);
    Ok(())
}
