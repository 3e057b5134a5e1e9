//! Files in memory, and access checks with the real policy engine.

use crate::{Files, Plan};
use rollcall_cluster::{AccessRequest, Action, CompiledPolicies, Effect, Policy, Role};
use rollcall_types::QoS;
use std::path::{Path, PathBuf};

/// Pairs of path and content.
pub(crate) struct MemoryFiles<'a>(pub(crate) &'a [(&'a str, &'a str)]);

impl Files for MemoryFiles<'_> {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        let file = self.0.iter().find(|(name, _)| Path::new(name) == path);
        file.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| "no such file".to_owned())
    }

    fn list(&self, directory: &Path) -> Result<Vec<PathBuf>, String> {
        Ok(self.0.iter().map(|(name, _)| PathBuf::from(name)).filter(|path| path.parent() == Some(directory)).collect())
    }
}

pub(crate) fn names(plan: &Plan) -> Vec<&str> {
    plan.users.iter().map(|user| user.name.as_str()).collect()
}

pub(crate) fn findings(plan: &Plan) -> String {
    plan.report.findings().iter().map(|finding| finding.to_string() + "\n").collect()
}

/// Decides in the most permissive cluster: `default_policy` follows the imported set, and the default effect is allow.
/// A client is `user` or `user@client id`, and connects from 10.0.0.1.
pub(crate) fn allows(plan: &Plan, client: &str, action: Action, resource: &str) -> bool {
    let policies = [plan.policies.as_ref().unwrap().policies.clone(), Policy::initial_list(Vec::new())].concat();
    let compiled = CompiledPolicies::new(&policies, Effect::Allow);
    assert_eq!(compiled.compile_errors(), []);

    let (username, client_id) = client.split_once('@').unwrap_or((client, "id"));
    let request = AccessRequest {
        action,
        resource,
        client_id: Some(client_id),
        username,
        role: Role::Client,
        ip: [10, 0, 0, 1].into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        superuser: false,
        credential_rules: None,
        certificate: None,
    };

    compiled.decide(&request).allowed
}

/// Checks rows of client, action, topic and the expected decision.
pub(crate) fn assert_decisions(plan: &Plan, cases: &[(&str, Action, &str, bool)]) {
    for (client, action, topic, expected) in cases {
        assert_eq!(allows(plan, client, *action, topic), *expected, "{client} {action:?} {topic}");
    }
}
