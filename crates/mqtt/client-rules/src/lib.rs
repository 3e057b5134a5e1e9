//! Enhancement rules, which add properties to published messages, and auto-subscription rules, which subscribe clients
//! when they connect. Each kind has a definition as the management API accepts it, and a compiled set.

#![forbid(unsafe_code)]

mod auto_subscription;
mod client_matcher;
mod enhancement;
mod validation;

pub use auto_subscription::compiled::{AutoSubscriptionRules, AutoSubscriptions};
pub use auto_subscription::{
    AutoSubscription, AutoSubscriptionCondition, AutoSubscriptionRule, FILTER_BYTES_MAX, SUBSCRIPTIONS_PER_RULE_MAX,
};
pub use enhancement::compiled::EnhancementRules;
pub use enhancement::user_properties::ADDED_USER_PROPERTY_BYTES_MAX;
pub use enhancement::{
    CORRELATION_DATA_BYTES_MAX, EXPIRY_SECONDS_MAX, EnhancementActions, EnhancementCondition, EnhancementRule,
    RESPONSE_TOPIC_CHARACTERS_MAX, USER_PROPERTIES_PER_RULE_MAX, USER_PROPERTY_BYTES_MAX, UserProperty,
};
pub use rollcall_expression::{CertificateFields, ClientInfo};
pub use validation::{REMARK_CHARACTERS_MAX, RuleError};

/// The pattern that matches everything, and the default of every pattern.
const ANY: &str = "*";

fn enabled_by_default() -> bool {
    true
}
