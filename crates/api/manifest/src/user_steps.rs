//! Turns the user changes of a plan into requests, in an order that keeps an administrator and the caller's login.

use crate::{
    fields::{PASSWORD, ROLE, USERS},
    file::input::Input,
    plan::report::SECRET,
};
use rollcall_api_model::{
    ChangeAction, ChangeTarget, FieldChange, GivenUserChange, ManifestChange, ManifestPlan, NEW_PASSWORDS_MAX, Role,
    USER_BATCH_MAX,
};
use serde::Deserialize as _;
use std::collections::{BTreeMap, BTreeSet};

/// Adds a changed password for each of these users to the plan.
pub fn add_password_changes(plan: &mut ManifestPlan, different: Vec<ChangeTarget>) {
    let field = || FieldChange { field: PASSWORD.into(), before: Some(SECRET.into()), after: Some(SECRET.into()) };
    let mut by_name: BTreeMap<_, _> = different.into_iter().map(|target| (target.name.clone(), target)).collect();
    for change in plan.changes.iter_mut().filter(|change| change.target.section == USERS) {
        change.fields.extend(by_name.remove(&change.target.name).map(|_| field()));
    }
    let update = |target| ManifestChange { target, action: ChangeAction::Update.into(), fields: vec![field()] };
    plan.changes.extend(by_name.into_values().map(update));
}

/// The batches to send before and after the policies and resources change.
pub struct UserSteps {
    /// A user is deleted before the policies that restrict it.
    pub before: Vec<Vec<GivenUserChange>>,
    pub after: Vec<Vec<GivenUserChange>>,
}

impl UserSteps {
    #[must_use]
    pub fn new(input: &Input, plan: &ManifestPlan) -> Self {
        let users = input.manifest.entries.iter().filter(|entry| entry.section == USERS);
        let roles: BTreeMap<_, _> =
            users.filter_map(|user| Some((&user.name, Role::deserialize(user.fields.get(ROLE)?).ok()?))).collect();
        let administrators: BTreeSet<_> = plan.administrators.iter().collect();
        let [mut deleted, mut others, mut admins, mut caller] = [const { Vec::new() }; 4];
        for ManifestChange { target, action, fields } in plan.changes.iter().filter(|one| one.target.section == USERS) {
            let name = &target.name;
            let delete = *action == ChangeAction::Delete;
            let sets_password =
                *action == ChangeAction::Create || fields.iter().any(|one| one.field == PASSWORD || raises_role(one));
            let step = match delete {
                _ if plan.caller.as_ref() == Some(name) => &mut caller,
                _ if administrators.contains(name) => &mut admins,
                true => &mut deleted,
                false => &mut others,
            };

            step.push(GivenUserChange {
                username: name.clone(),
                version: target.version.clone(),
                role: (!delete).then(|| roles.get(name).copied().unwrap_or(Role::Client)),
                password: input.passwords.get(name).filter(|_| sets_password).cloned(),
                delete,
            });
        }

        UserSteps { before: batches(deleted), after: [others, admins, caller].into_iter().flat_map(batches).collect() }
    }
}

/// A node checks the password of a user that gets a higher role, even if it is unchanged.
fn raises_role(change: &FieldChange) -> bool {
    let role = |shown: &Option<String>| serde_json::from_str::<rollcall_cluster::Role>(shown.as_deref()?).ok();
    change.field == ROLE && role(&change.after) > role(&change.before)
}

fn batches(users: Vec<GivenUserChange>) -> Vec<Vec<GivenUserChange>> {
    let (hashed, cheap): (Vec<_>, Vec<_>) = users.into_iter().partition(|user| user.password.is_some());
    cheap.chunks(USER_BATCH_MAX).chain(hashed.chunks(NEW_PASSWORDS_MAX)).map(<[_]>::to_vec).collect()
}
