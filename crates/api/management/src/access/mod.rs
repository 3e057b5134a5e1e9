//! Management endpoints for authentication, authorization and auditing.

pub(crate) mod audit;
mod audit_filter;
pub(crate) mod authenticators;
pub(crate) mod block_rules;
pub(crate) mod certificate_authorities;
pub(crate) mod certificates;
pub(crate) mod explain;
pub(crate) mod login_refresh;
pub(crate) mod password_strength;
pub(crate) mod policies;
pub(crate) mod policy_changes;
pub(crate) mod policy_import;
pub(crate) mod previous_password;
pub(crate) mod revocation_lists;
pub(crate) mod tokens;
pub(crate) mod user_changes;
pub(crate) mod user_deletion;
pub(crate) mod user_import;
pub(crate) mod user_list;
pub(crate) mod users;
