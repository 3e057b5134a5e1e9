//! Plans the changes of users, except those of their passwords.

use super::{
    report::{Side, deletion, diff, finding, invalid, over_limit},
    section::Section,
};
use crate::{
    fields::{PASSWORD, ROLE, USERS, object},
    snapshot::{Snapshot, target},
};
use rollcall_api_model::{ChangeFinding, ManifestEntry, ManifestPlan};
use rollcall_cluster::{Role, USERS_MAX_FORMAT_7, User};
use rollcall_resources::{InvalidResource, decode_json};
use serde::Deserialize;
use serde_json::{Value, json};

const ADVICE: &str = "add password = { from_env = \"NAME\" }, or give a CSV file with --passwords";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct UserFields {
    role: Role,
    password: Option<String>,
}

pub(super) fn plan(snapshot: &Snapshot, section: &Section<'_>, without_passwords: bool, report: &mut ManifestPlan) {
    let mut count = section.entries.len();
    let mut has_admin = false;
    let mut lacking = Vec::new();
    for entry in &section.entries {
        let stored = snapshot.users.get(&entry.name).copied();
        let role = match validate(entry) {
            Ok(role) => role,
            Err(error) => {
                report.errors.push(invalid(entry, error));
                has_admin = true;
                continue;
            }
        };

        has_admin |= role == Role::Admin;
        let has_password = entry.references.iter().any(|path| path == PASSWORD);
        if stored.is_none() && !has_password {
            lacking.push((entry.name.as_str(), role));
        }

        if stored.is_some_and(|(before, _)| role > before) && !has_password {
            let problem = format!("a higher role needs the current or a new password, to check its strength; {ADVICE}");
            report.errors.push(finding(USERS, &entry.name, ROLE, problem));
        }

        let side = |role: Role| Side::public(&object(json!({ ROLE: role })));
        let (before, tag) = stored.unzip();
        if before != Some(role) {
            report.changes.extend(diff(target(USERS, &entry.name, tag), before.map(side), side(role), &[]));
        }
    }

    for (name, (role, tag)) in &snapshot.users {
        let is_admin = *role == Role::Admin;
        let is_pruned = section.prunes(name);
        report.administrators.extend(is_admin.then(|| name.clone()));

        if section.lists(name) {
            continue;
        }

        has_admin |= is_admin && !is_pruned;

        // Administrators are deleted after the new users are stored.
        count += usize::from(is_admin || !is_pruned);

        if is_pruned && report.caller.as_ref() == Some(name) {
            report.warnings.push(ChangeFinding::warning(
                "entry_skipped",
                USERS,
                name,
                "not pruned, because this command runs as that user",
            ));
        } else if is_pruned {
            report.changes.push(deletion(target(USERS, name, Some(*tag))));
        }
    }

    if let Some(last) = report.administrators.first().filter(|_| !has_admin) {
        let problem = "the last administrator cannot be deleted or demoted; list a user with role = \"admin\"";
        report.errors.push(finding(USERS, last, "", problem));
    }

    report.errors.extend(over_limit(USERS, count, USERS_MAX_FORMAT_7));
    report_missing_passwords(&lacking, without_passwords, report);
}

fn validate(entry: &ManifestEntry) -> Result<Role, InvalidResource> {
    let UserFields { role, password } = decode_json(&Value::Object(entry.fields.clone()))?;
    if password.is_some() {
        return Err(InvalidResource::new(PASSWORD, "a plan takes no passwords; list the field in references instead"));
    }
    let user = User { username: entry.name.clone(), password_hash: "$".to_owned(), role };
    user.validate().map(|()| role).map_err(|error| InvalidResource::new("", error))
}

/// One finding covers all users, because an export has no password at all.
fn report_missing_passwords(users: &[(&str, Role)], is_allowed: bool, report: &mut ManifestPlan) {
    let (admins, others): (Vec<_>, Vec<_>) = users.iter().copied().partition(|(_, role)| *role == Role::Admin);
    for (name, _) in admins {
        report.errors.push(finding(USERS, name, "", format!("a new administrator needs a password; {ADVICE}")));
    }

    let Some(((first, _), rest)) = others.split_first() else { return };
    let subject = if rest.is_empty() { "this new user".to_owned() } else { format!("{} new users", others.len()) };
    if is_allowed {
        report.warnings.push(ChangeFinding::warning(
            "no_password",
            USERS,
            first,
            format!("{subject} cannot log in until a password is set"),
        ));
    } else {
        let problem = format!("no password for {subject}; {ADVICE}, or use --without-passwords to set it later");
        report.errors.push(finding(USERS, first, "", problem));
    }
}
