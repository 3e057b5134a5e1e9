//! Plans a manifest, prints the diff, and sends the changes.

use super::{arguments::ApplyArguments, client::Client, diff, files};
use crate::management::{consent, progress::progress_bar};
use rollcall_api_model::{
    CLIENTS_AFFECTED, ChangeAction, ChangeFinding, ChangeTarget, Consent, GivenManifest, GivenPasswordCheck,
    GivenPasswordChecks, GivenUserChange, GivenUserChanges, ManifestPlan, PASSWORD_CHECKS_DENIED, PasswordChecks,
    RECORDS_DISCARDED, Role, USER_BATCH_MAX, password_weakness,
};
use rollcall_manifest::{Input, PASSWORD, USERS, UserSteps, add_password_changes, finding};
use rollcall_terminal::{failure::Failure, output};
use serde::de::IgnoredAny;
use serde_json::json;
use std::{collections::BTreeSet, time::Duration};

const ROLE_TOO_LOW: &str = "403: the caller's role is too low";
const NO_SCOPE: &str = "403: no scope allows";
const PLAN_ONLY: &str = "403: scope plan allows apply only with --dry-run; nothing was changed";

pub fn apply(arguments: &ApplyArguments) -> Result<(), Failure> {
    let ApplyArguments { dry_run, discard_records, without_passwords, .. } = *arguments;
    let (input, mut warnings) = files::read(arguments)?;
    let client = Client::new(&arguments.api, arguments.wait.map(Duration::from_secs))?;

    // A node closes the connection when it rejects a large request, which would hide a wrong password or role.
    client.post::<IgnoredAny>("manifest/password-checks", &GivenPasswordChecks { users: Vec::new() })?;

    let manifest = input.manifest.clone();
    let prune = arguments.prune.is_some();
    let prune_sections = arguments.prune.clone().filter(|all| !all.is_empty());
    let given =
        GivenManifest { manifest, prune, prune_sections, discard_records, without_passwords, planned: Vec::new() };
    let mut plan: ManifestPlan = client.post("manifest/plan", &given)?;
    if !plan.errors.is_empty() {
        return Err(diff::rejection(&plan.errors.iter().map(|error| input.describe(error)).collect::<Vec<_>>()));
    }

    let different = match compare_passwords(&client, &input, &plan) {
        Err(failure) if failure.messages().iter().any(|text| text.contains(PASSWORD_CHECKS_DENIED)) => {
            if !dry_run {
                return Err(Failure::new(PLAN_ONLY));
            }
            warnings.push(format!("{PASSWORD_CHECKS_DENIED}, so the diff omits changed passwords"));
            Vec::new()
        }
        result => result?,
    };

    add_password_changes(&mut plan, different);
    let steps = UserSteps::new(&input, &plan);
    let (devices, staff): (Vec<_>, Vec<_>) =
        steps.after.iter().flatten().partition(|user| user.role == Some(Role::Client));

    // A node would reject these too, but only after the other changes are made.
    let errors: Vec<_> = staff.into_iter().filter_map(weak_password).map(|error| input.describe(&error)).collect();
    if !errors.is_empty() {
        return Err(diff::rejection(&errors));
    }

    plan.warnings.extend(devices.into_iter().filter_map(weak_password));
    warnings.extend(plan.warnings.iter().map(|warning| input.describe(warning)));

    let notes = plan.findings.iter().filter(|one| !one.is_warning());
    let notes: Vec<_> = notes.map(|note| input.describe(note)).collect();

    for finding in &mut plan.findings {
        finding.message = input.masked_message(finding);
    }

    if !arguments.api.json {
        output::print(diff::render(&plan.changes))?;
        diff::abridge(&warnings).iter().for_each(|warning| output::print_stderr(format_args!("warning: {warning}")));
        diff::abridge(&notes).iter().for_each(|note| output::print_stderr(format_args!("note: {note}")));
    }

    // Which clients are connected during a review says little about the time of the change.
    let consent = arguments.confirmed.consent().accepting(RECORDS_DISCARDED, discard_records);
    consent::require(&plan.findings, &consent.clone().accepting(CLIENTS_AFFECTED, dry_run))?;

    if !dry_run {
        execute(&client, given, &plan, steps, &consent).map_err(|failure| {
            // No scope allows any of the writes, so this was the first one.
            if failure.messages().iter().any(|text| text.starts_with(NO_SCOPE)) {
                return Failure::new(PLAN_ONLY);
            }
            let advice = "some changes may have been made; --dry-run shows the rest, and another apply makes them";
            Failure::from_messages([failure.messages().to_vec(), vec![advice.to_owned()]].concat())
        })?;
    }
    match arguments.api.json {
        true => output::json(
            json!({ "dry_run": dry_run, "changes": plan.changes, "warnings": warnings, "findings": plan.findings }),
        ),
        false => output::line(diff::summary(&plan.changes, dry_run)),
    }
}

/// Does not name the weakness, because that would help the readers of a CI log to guess the password.
fn weak_password(user: &GivenUserChange) -> Option<ChangeFinding> {
    password_weakness(&user.username, user.password.as_deref()?)?;
    Some(finding(USERS, &user.username, PASSWORD, "the password is weak; only role client may have such a password"))
}

/// Returns the stored users whose password differs from the given one.
fn compare_passwords(client: &Client, input: &Input, plan: &ManifestPlan) -> Result<Vec<ChangeTarget>, Failure> {
    let created = plan.changes.iter().filter(|one| one.target.section == USERS && one.action == ChangeAction::Create);
    let created: BTreeSet<&str> = created.map(|change| change.target.name.as_str()).collect();
    let checks: Vec<_> = (input.passwords.iter().filter(|(name, _)| !created.contains(name.as_str())))
        .map(|(name, password)| GivenPasswordCheck { username: name.clone(), password: password.clone() })
        .collect();
    let mut rest = &checks[..];

    let mut different = Vec::new();
    let progress = progress_bar("passwords", checks.len());
    while let Some(batch) = rest.chunks(USER_BATCH_MAX).next() {
        let result: PasswordChecks =
            client.post("manifest/password-checks", &GivenPasswordChecks { users: batch.to_vec() })?;
        if !(1..=batch.len()).contains(&result.checked) {
            return Err(Failure::new("the response does not cover the passwords of the request"));
        }

        different.extend(result.different);
        rest = &rest[result.checked..];
        progress.inc(result.checked as u64);
    }

    Ok(different)
}

fn execute(
    client: &Client,
    mut given: GivenManifest,
    plan: &ManifestPlan,
    steps: UserSteps,
    consent: &Consent,
) -> Result<(), Failure> {
    // After a change of the caller, its login may no longer work.
    let changes_caller = steps.after.iter().flatten().any(|user| plan.caller.as_ref() == Some(&user.username));
    let to_verify = (given.prune && !plan.changes.is_empty() && !changes_caller).then(|| given.clone());
    change_users(client, plan, steps.before, consent)?;
    given.manifest.sections.retain(|section| section != USERS);

    if let Some(sections) = &mut given.prune_sections {
        sections.retain(|section| section != USERS);
    }

    given.manifest.entries.retain(|entry| entry.section != USERS);
    given.planned = plan.changes.iter().map(|one| &one.target).filter(|one| one.section != USERS).cloned().collect();

    if !given.planned.is_empty() {
        client.post::<IgnoredAny>(&consent.add_to("manifest/settings"), &given)?;
    }

    change_users(client, plan, steps.after, consent)?;
    to_verify.map_or(Ok(()), |given| ensure_pruned(&client.post("manifest/plan", &given)?))
}

/// The preconditions of the changes do not cover an entry that another request adds meanwhile.
fn ensure_pruned(remaining: &ManifestPlan) -> Result<(), Failure> {
    let Some(added) = remaining.changes.iter().find(|one| one.action == ChangeAction::Delete) else { return Ok(()) };
    let section = &added.target.section;
    let name = output::printable(&added.target.name);
    Err(Failure::new(format!("{section}.{name} was added by another request after the plan was made, and is kept")))
}

fn change_users(
    client: &Client,
    plan: &ManifestPlan,
    batches: Vec<Vec<GivenUserChange>>,
    consent: &Consent,
) -> Result<(), Failure> {
    let progress = progress_bar("users", batches.iter().map(Vec::len).sum());
    for users in batches {
        let count = users.len() as u64;
        let changes = GivenUserChanges { users };
        let send = |client: &Client| client.post::<IgnoredAny>(&consent.add_to("manifest/users"), &changes).map(|_| ());
        let caller = changes.users.iter().find(|user| plan.caller.as_ref() == Some(&user.username));
        send(client).or_else(|failure| match caller {
            Some(caller) if client.has_retried() => confirm_own_change(client, caller, failure, send),
            _ => Err(failure),
        })?;

        progress.inc(count);
    }

    Ok(())
}

/// Handles the `failure` of a retry. An attempt whose response was lost may have changed the caller's password or role.
fn confirm_own_change(
    client: &Client,
    caller: &GivenUserChange,
    failure: Failure,
    send: impl Fn(&Client) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let starts_with = |failure: &Failure, text: &str| failure.messages().iter().any(|one| one.starts_with(text));
    let result = match &caller.password {
        // The node accepts a repeated change.
        Some(password) if starts_with(&failure, "401") || starts_with(&failure, ROLE_TOO_LOW) => {
            send(&client.with_login(&caller.username, password))
        }
        _ => Err(failure),
    };

    match result {
        // The caller's change is the last one, so nothing remains to be done.
        Err(failure) if caller.role != Some(Role::Admin) && starts_with(&failure, ROLE_TOO_LOW) => {
            let name = output::printable(&caller.username);
            output::print_stderr(format_args!(
                "the last response was lost, but {name} is no longer an administrator, as planned"
            ));
            Ok(())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_fails_if_an_entry_was_added_meanwhile() {
        let mut remaining = ManifestPlan::default();
        assert!(ensure_pruned(&remaining).is_ok());
        let target = rollcall_manifest::target("rules", "new", Some(1));
        let action = ChangeAction::Delete.into();
        remaining.changes.push(rollcall_api_model::ManifestChange { target, action, fields: Vec::new() });
        assert!(ensure_pruned(&remaining).unwrap_err().messages()[0].starts_with("rules.new was added"));
    }
}
