//! Imports the users of EMQX's built-in database, its `acl.conf`, and the rules that republish.

mod acl;
mod names;
mod rules;
mod terms;
#[cfg(test)]
mod tests;
mod users;

pub use rollcall_passwords::{Digest, SaltPosition};

use crate::policies::{ALL_TOPICS, PUB_SUB, PolicyList, is_literal, policy};
use crate::{Files, Location, Plan, Resource, TextFile};
use rollcall_cluster::{Action, Effect};
use std::{collections::BTreeSet, path::Path};

const POLICY_PREFIX: &str = "emqx-";

const DENY_ACTION: &str = "# Add this to each node's configuration, unless EMQX's authorization.deny_action is disconnect.\n\
                           [auth]\n\
                           deny_action = \"ignore\"\n";

/// The authenticator's `password_hash_algorithm`, which the exported users do not state.
#[derive(Clone, Copy, Debug)]
pub enum Algorithm {
    Plain(SaltPosition),
    Salted(Digest, SaltPosition),
    Pbkdf2 { digest: Digest, iterations: u32 },
    Bcrypt,
}

#[derive(Default)]
pub struct Input<'a> {
    pub users: Option<&'a Path>,
    pub acl: Option<&'a Path>,
    /// The response of `GET /api/v5/rules`.
    pub rules: Option<&'a Path>,
    /// Not needed for bcrypt hashes and clear passwords, which are recognized.
    pub algorithm: Option<Algorithm>,
    /// A user name and its password, to verify `algorithm`.
    pub known_login: Option<(&'a str, &'a str)>,
    /// True for `authorization.no_match = allow`.
    pub allow_unmatched: bool,
    /// EMQX's `mqtt.use_username_as_clientid`.
    pub use_username_as_clientid: bool,
}

/// Plans the import. An error means that nothing can be imported safely.
pub fn plan(files: &dyn Files, input: &Input<'_>) -> Result<Plan, String> {
    let mut plan = Plan::default();
    if let Some(path) = input.rules {
        rules::translate(&TextFile::read(files, path)?, &mut plan)?;
    }

    if input.use_username_as_clientid {
        let at = Location { file: "--use-username-as-clientid".into(), line: None };
        plan.report.differs(&at, "an anonymous client is rejected unless its client id is empty");
        plan.resources.push(Resource::username_as_client_id(at, "emqx"));
    }

    let mut superusers = Vec::new();
    if let Some(path) = input.users {
        (plan.users, superusers) = users::read(&TextFile::read(files, path)?, input, &mut plan.report)?;
    }

    let acl = input.acl.map(|path| TextFile::read(files, path)).transpose()?;
    let mut list = PolicyList::default();
    list.push(policy(Effect::Allow, &[Action::Connect], None, &[]));

    if let Some(file) = &acl {
        list.deny_point_to_point(&file.whole(), &mut plan.report);
        plan.configuration = Some(DENY_ACTION.to_owned());

        if input.users.is_none() {
            let reason = "without --users the policies have no superusers, also if an earlier import had them";
            plan.report.differs(&file.whole(), reason);
        }
    }

    for user in plan.users.iter().filter(|user| superusers.binary_search(&user.name).is_ok()) {
        if acl.is_none() {
            plan.report.skipped(&user.at, "is_superuser is imported only together with --acl");
        } else if is_literal(&user.name) {
            list.push(policy(Effect::Allow, PUB_SUB, Some(&user.name), &ALL_TOPICS));
            plan.report.differs(&user.at, "of the topics that start with $, the superuser can only read $SYS/#");
        } else {
            plan.report.skipped(&user.at, "is_superuser: a policy cannot match a name with `*` or `${` literally");
        }
    }

    if let Some(file) = acl {
        let imported: BTreeSet<&str> = plan.users.iter().map(|user| user.name.as_str()).collect();
        acl::translate(&file, input.allow_unmatched, &imported, &mut list, &mut plan.report)?;
        plan.policies = Some(list.finish(POLICY_PREFIX, file.whole(), &mut plan.report)?);
    }

    Ok(plan)
}
