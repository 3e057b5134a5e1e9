//! One filter of a SUBSCRIBE, or a subscription that the broker adds for a client.

use rollcall_session::{ReasonCode, RequestedSubscription, RetainHandling, SubscribeResult};
use rollcall_types::{ConditionId, Subscription, share_key, split_shared};
use std::{num::NonZeroU32, sync::Arc};

/// The user property of a SUBSCRIBE that holds a condition.
/// Matched regardless of case and surrounding spaces, because a mistyped name would silently disable the filter.
const WHERE_PROPERTY: &str = "$where";

pub(crate) struct SubscribeRequest {
    pub(crate) subscription: Subscription,
    pub(crate) retain_handling: RetainHandling,
    /// The result, if the request is already rejected.
    pub(crate) refusal: Option<SubscribeResult>,
    /// If true, a denied subscription is granted as suspended.
    pub(crate) may_suspend: bool,
    /// Those of its SUBSCRIBE.
    pub(crate) user_properties: Arc<[(String, String)]>,
}

/// A SUBSCRIBE that has been charged to the rate limit and rewritten, but has not changed anything yet.
pub struct PreparedSubscribe {
    pub(super) requests: Vec<SubscribeRequest>,
    pub(super) results: ResultPlan,
}

/// How the results of a packet's requests become one result for each of its filters.
pub(super) enum ResultPlan {
    /// It has this many requests, one for each filter.
    Direct(usize),
    /// Each filter was replaced by this many requests.
    Rewritten(Vec<usize>),
    /// It has no requests.
    Rejected(Vec<SubscribeResult>),
}

/// Returns one result for each filter of consecutive packets, given those of all their requests.
pub(super) fn results_of_packets(plans: Vec<ResultPlan>, results: Vec<SubscribeResult>) -> Vec<SubscribeResult> {
    let mut of_filters = Vec::with_capacity(results.len());
    let mut results = results.into_iter();
    for plan in plans {
        match plan {
            ResultPlan::Direct(count) => of_filters.extend(results.by_ref().take(count)),
            ResultPlan::Rewritten(counts) => {
                of_filters.extend(counts.into_iter().filter_map(|count| best_of(results.by_ref().take(count))))
            }
            ResultPlan::Rejected(rejections) => of_filters.extend(rejections),
        }
    }

    of_filters
}

impl SubscribeRequest {
    /// Converts the filters of a SUBSCRIBE. Its first `$where` property applies to all of them. A filter that comes
    /// with a reason code is already refused.
    pub(super) fn from_packet(
        subscription_id: Option<NonZeroU32>,
        user_properties: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> Vec<Self> {
        let condition: Option<Arc<str>> = user_properties
            .iter()
            .find(|(name, _)| name.trim().eq_ignore_ascii_case(WHERE_PROPERTY))
            .map(|(_, text)| text.as_str().into());

        let user_properties = Arc::<[_]>::from(user_properties);
        let convert = |(requested, refused): &(RequestedSubscription, Option<ReasonCode>)| {
            let RequestedSubscription { filter, qos, no_local, retain_as_published, retain_handling } =
                requested.clone();
            let condition = condition.clone();
            SubscribeRequest {
                subscription: Subscription { filter, qos, no_local, retain_as_published, subscription_id, condition },
                retain_handling,
                refusal: refused.map(SubscribeResult::Refused),
                may_suspend: false,
                user_properties: user_properties.clone(),
            }
        };

        filters.iter().map(convert).collect()
    }
}

impl From<Subscription> for SubscribeRequest {
    fn from(subscription: Subscription) -> Self {
        SubscribeRequest {
            subscription,
            retain_handling: RetainHandling::AtSubscribe,
            refusal: None,
            may_suspend: false,
            user_properties: Arc::default(),
        }
    }
}

/// Returns the key of a shared subscription, or `None` for a non-shared one.
pub(super) fn share_key_of(subscription: &Subscription) -> Option<Arc<str>> {
    split_shared(&subscription.filter)?;

    let condition = subscription.condition.as_deref().map(ConditionId::of);
    Some(share_key(&subscription.filter, condition).into())
}

/// Returns the result of a filter that several subscriptions have replaced. The best one decides whether retained
/// messages are sent.
fn best_of(results: impl Iterator<Item = SubscribeResult>) -> Option<SubscribeResult> {
    // A granted result ranks above a refusal, a new subscription above an existing one, and then the QoS decides.
    results.max_by_key(|result| match *result {
        SubscribeResult::Granted { is_new, qos } => Some((is_new, qos)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::QoS;

    #[test]
    fn each_packet_gets_the_results_of_its_own_requests() {
        let granted = |qos| SubscribeResult::Granted { qos, is_new: true };
        let [low, high] = [QoS::AtMostOnce, QoS::ExactlyOnce].map(granted);
        let refused = SubscribeResult::Refused(ReasonCode::QuotaExceeded);
        let plans = vec![ResultPlan::Rewritten(vec![2]), ResultPlan::Rejected(vec![refused]), ResultPlan::Direct(1)];

        assert_eq!(results_of_packets(plans, vec![high, low, low]), [high, refused, low]);
    }
}
