//! Registers the kinds of resources.

use crate::DynResourceKind;

/// Declares each kind's module, exports its type from the crate, and lists it in [`RESOURCE_KINDS`].
macro_rules! register {
    ($($module:ident::$kind:ident,)*) => {
        $(
            mod $module;
            pub use $module::$kind;
        )*

        /// All kinds that the management API serves.
        pub static RESOURCE_KINDS: &[DynResourceKind] = &[$(DynResourceKind::of::<$kind>()),*];
    };
}

register! {
    access_keys::AccessKeyKind,
    auto_subscription_rules::AutoSubscriptionRuleKind,
    enhancement_rules::EnhancementRuleKind,
    history::HistoryKind,
    rules::RuleKind,
    sinks::SinkKind,
    sources::SourceKind,
    tdmq_attributes::TdmqAttributesKind,
    user_limits::UserLimitKind,
}
