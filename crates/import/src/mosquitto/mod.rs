//! Imports Mosquitto's configuration, password file and ACL file.

mod acl;
mod bridges;
mod config;
mod listeners;
mod passwords;
mod settings;
#[cfg(test)]
mod tests;

pub use bridges::{is_bridge_resource, is_earlier_import};

use crate::policies::{ALL_TOPICS, ANONYMOUS, PUB_SUB, PolicyList, is_literal, policy};
use crate::{Files, Plan, TextFile};
use config::{MosquittoConfig, Section};
use rollcall_cluster::{Action, Effect, Policy};
use std::path::Path;

const POLICY_PREFIX: &str = "mosquitto-";

/// The files to import. `passwords` and `acl` replace the ones that the configuration names.
#[derive(Default)]
pub struct Input<'a> {
    pub config: Option<&'a Path>,
    pub passwords: Option<&'a Path>,
    pub acl: Option<&'a Path>,
    /// Also import passwords in clear text, which Mosquitto ignores.
    pub clear_passwords: bool,
}

/// Plans the import. An error means that nothing can be imported safely.
pub fn plan(files: &dyn Files, input: &Input<'_>) -> Result<Plan, String> {
    let mut plan = Plan::default();
    let config = input.config.map(|path| MosquittoConfig::read(files, path, &mut plan.report)).transpose()?;
    let mut security = Section::default();
    let mut anonymous = false;
    if let Some(config) = &config {
        let listeners = listeners::translate(config, &mut plan.report);
        (security, anonymous) = (listeners.security.clone(), listeners.anonymous);
        plan.configuration = Some(settings::render(config, &listeners, &mut plan.report)?);
        plan.bridges_from = Some(config.at.clone());
        for bridge in &config.bridges {
            bridges::translate(files, bridge, &mut plan);
        }
    }
    if let Some(plugin) = ["plugin", "auth_plugin", "global_plugin"].iter().find_map(|key| security.get(key)) {
        if input.acl.is_none() {
            return Err(format!(
                "{}: a plugin may restrict access, and its rules cannot be imported; pass the rules as an ACL file \
                 with --acl",
                plugin.at
            ));
        }
        plan.report.skipped(&plugin.at, "plugins are not supported; the ACL file alone decides access");
    }
    let read = |given: Option<&Path>, key: &str, flag: &str| match (given, security.get(key)) {
        (Some(path), _) => TextFile::read(files, path).map(Some),
        (None, Some(setting)) => TextFile::read(files, &setting.path())
            .map(Some)
            .map_err(|why| format!("{}: {why}; if the file is elsewhere, pass it with {flag}", setting.at)),
        (None, None) => Ok(None),
    };
    let passwords = read(input.passwords, "password_file", "--passwords")?;
    let acl = read(input.acl, "acl_file", "--acl")?;
    if let Some(file) = &passwords {
        plan.users = passwords::read(file, input.clear_passwords, &mut plan.report)?;
    } else if let Some(config) = config.as_ref().filter(|_| anonymous) {
        let reason =
            "without password_file, Mosquitto accepts any user name; Rollcall rejects names that it does not know";
        plan.report.differs(&config.at, reason);
    }
    let Some(at) = acl.as_ref().map(TextFile::whole).or(config.map(|config| config.at)) else { return Ok(plan) };

    let mut list = PolicyList::default();
    let clients: &[Option<&str>] = if anonymous { &[None, Some(ANONYMOUS)] } else { &[None] };
    let client_id = client_id_pattern(&security)?;
    for username in clients {
        list.push(Policy { client_id: client_id.clone(), ..policy(Effect::Allow, &[Action::Connect], *username, &[]) });
    }
    match &acl {
        Some(file) => acl::translate(file, anonymous, &mut list, &mut plan)?,
        None => clients.iter().for_each(|username| list.push(policy(Effect::Allow, PUB_SUB, *username, &ALL_TOPICS))),
    }
    plan.policies = Some(list.finish(POLICY_PREFIX, at, &mut plan.report)?);
    Ok(plan)
}

fn client_id_pattern(security: &Section) -> Result<Option<String>, String> {
    match security.get("clientid_prefixes") {
        None => Ok(None),
        Some(prefix) if is_literal(&prefix.value) => Ok(Some(format!("{}*", prefix.value))),
        Some(prefix) => Err(format!("{}: a policy cannot match `*` or `${{` literally; remove the line", prefix.at)),
    }
}
