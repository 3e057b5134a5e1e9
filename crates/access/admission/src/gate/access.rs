//! Authorizes actions. Checks the rules that block clients, then whether the client may use its client id, then the
//! policies.

use crate::{Admission, ClientIdBinding, accounts::cluster_role};
use rollcall_cluster::{AccessRequest, Action, AnonymousAccess, CompiledPolicies, DecidedBy, Policy, Role};
use rollcall_contracts::{Account, AccountOrigin, PermissionCheck, PermissionRequest};

/// The name of the deciding check that is reported when a block rule denies a client.
pub(crate) const BLOCK_RULE: &str = "block_rule";

impl Admission {
    /// Authorizes an action and calls a callback with the result, the check that decided it and the rule name. The rule
    /// name is only borrowed, because the rules may be replaced afterwards.
    pub(crate) fn authorize_with<R>(
        &self,
        account: &Account,
        request: &PermissionRequest<'_>,
        with_verdict: impl FnOnce(bool, &'static str, Option<&str>) -> R,
    ) -> R {
        self.authorize_under(&self.users.policies(), account, request, with_verdict)
    }

    pub(crate) fn permission_check(&self, policies: &[Policy]) -> PermissionCheck<'_> {
        let policies = self.users.policies().with_list(policies);
        Box::new(move |account, request| self.authorize_under(&policies, account, request, |allowed, _, _| allowed))
    }

    fn authorize_under<R>(
        &self,
        policies: &CompiledPolicies,
        account: &Account,
        request: &PermissionRequest<'_>,
        with_verdict: impl FnOnce(bool, &'static str, Option<&str>) -> R,
    ) -> R {
        if self.config.conformance {
            // Conformance mode ignores policies, but still allows only the broker to publish under `$events/`,
            // `$rollcall-alerts/` and `$SYS/`.
            let allowed = request.action != Action::Pub || !is_reserved(request.resource);
            return with_verdict(allowed, "conformance_profile", None);
        }

        // Block rules and the binding of client ids apply only to a CONNECT, and precede the policies.
        if request.action == Action::Connect {
            let blocks = self.users.blocks();
            if !blocks.is_empty() {
                let source = request.source.to_canonical();
                let blocking =
                    blocks.find_blocking_rule(request.client_id, &account.username, source, self.users.now());
                if let Some(rule) = blocking {
                    return with_verdict(false, BLOCK_RULE, Some(rule));
                }
            }

            if !self.satisfies_binding(account, request.client_id) {
                return with_verdict(false, "client_id_binding", None);
            }
        }

        // The user's permissions may have been reloaded since the login.
        let refreshed = account.refreshed();
        let account = refreshed.as_deref().unwrap_or(account);
        let decision = self.decide(policies, access_request(account, request), account, request.is_shared);
        with_verdict(decision.allowed, decision.by.name(), decision.rule)
    }

    fn decide<'p>(
        &self,
        policies: &'p CompiledPolicies,
        request: AccessRequest<'p>,
        account: &Account,
        is_shared: bool,
    ) -> rollcall_cluster::Decision<'p> {
        if account.origin == AccountOrigin::Anonymous {
            let access = if self.config.restrict_anonymous {
                AnonymousAccess::ExplicitOnly
            } else {
                AnonymousAccess::AllPolicies
            };
            return policies.decide_anonymous(&request, access);
        }

        // The role may have changed since the client connected.
        let mut role = request.role;
        if request.action != Action::Connect && account.origin == AccountOrigin::StoredUser {
            role = self.users.current_role(&account.username, role);
        }

        // A member takes messages away from the other members.
        if is_shared && role == Role::Viewer {
            return rollcall_cluster::Decision { allowed: false, by: DecidedBy::Role, rule: None };
        }

        policies.decide(&AccessRequest { role, ..request })
    }

    /// Returns true if the request has no client id, or if the id meets the configured requirement, such as being equal
    /// to the user name.
    fn satisfies_binding(&self, account: &Account, client_id: Option<&str>) -> bool {
        let Some(client_id) = client_id else { return true };
        match self.config.bind_client_id {
            ClientIdBinding::Unrestricted => true,
            ClientIdBinding::Username => client_id == account.username,
            ClientIdBinding::CommonName => {
                let certificate = account.certificate.as_ref();
                certificate.and_then(|fields| fields.common_name.as_deref()) == Some(client_id)
            }
        }
    }
}

pub(crate) fn access_request<'a>(account: &'a Account, request: &PermissionRequest<'a>) -> AccessRequest<'a> {
    AccessRequest {
        action: request.action,
        resource: request.resource,
        client_id: request.client_id,
        username: &account.username,
        role: cluster_role(account.role),
        ip: request.source.to_canonical(),
        qos: request.qos,
        retain: request.retain,
        superuser: account.superuser,
        credential_rules: account.own_rules.as_deref().map(|rules| rules.for_payload(request.payload_bytes)),
        certificate: account.certificate.as_deref(),
    }
}

/// Returns true for topics that only the broker may publish to.
fn is_reserved(topic: &str) -> bool {
    matches!(topic.split('/').next(), Some("$events" | "$rollcall-alerts" | "$SYS"))
}
