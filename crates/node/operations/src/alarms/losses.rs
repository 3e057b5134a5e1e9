//! Raises `messages_lost` for each reason in this node's ledger of losses, and while subscriptions are suspended.

use super::counters::Series;
use rollcall_contracts::{Alarm, AlarmKind, LossLedger, LossReason, LossSubject, describe_subject};
use rollcall_types::ClientId;
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct LossWatch(BTreeMap<LossReason, Series>);

impl LossWatch {
    /// `suspended` is the number of subscriptions that are suspended now, and one of their clients.
    pub(super) fn sample(
        &mut self,
        ledger: &LossLedger,
        suspended: Option<(u64, ClientId)>,
        now: Instant,
    ) -> Vec<Alarm> {
        let recent = |reason: LossReason| {
            let (total, latest) = ledger.total(reason).filter(|_| reason.raises_alarm())?;
            let count = self.0.entry(reason).or_default().observe(total, now)?;
            Some((reason, (reason.describe(count), latest)))
        };
        let mut active: BTreeMap<_, _> = LossReason::ALL.into_iter().filter_map(recent).collect();

        if let Some((count, client_id)) = suspended {
            let text = format!(
                "suspended subscriptions deliver no messages ({count} now); correct the policy that \
                 `rollcall clients show` names, or remove them"
            );
            active.insert(LossReason::SubscriptionSuspended, (text, LossSubject::Client(client_id)));
        }

        let alarm = |(reason, (text, subject)): (LossReason, (String, LossSubject))| {
            let example = describe_subject(&subject).map(|name| format!("; for example {name}")).unwrap_or_default();
            Alarm::about(AlarmKind::MessagesLost, reason.name(), text + &example)
        };

        active.into_iter().map(alarm).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::{Metric, recorded};
    use rollcall_contracts::Loss;
    use std::time::Duration;

    fn car() -> ClientId {
        ClientId::new("car\n1").unwrap()
    }

    #[test]
    fn a_loss_raises_the_alarm_until_it_stops_but_expiry_does_not() {
        let ledger = LossLedger::default();
        let mut watch = LossWatch::default();
        let start = Instant::now();
        ledger.record(Loss::of_client(LossReason::Expired, &car()), 9);
        ledger.record(Loss::of_client(LossReason::QueueFull, &car()), 2);

        let [alarm] = &watch.sample(&ledger, None, start)[..] else { panic!("expected one alarm") };
        assert_eq!(alarm.subject, "queue_full");
        assert!(alarm.message.starts_with("2 messages were lost") && alarm.message.ends_with(r#"client "car\n1""#));
        assert_eq!(watch.sample(&ledger, None, start + Duration::from_secs(31)), []);
    }

    #[test]
    fn a_suspension_has_one_alarm_for_as_long_as_it_lasts() {
        let ledger = LossLedger::default();
        let mut watch = LossWatch::default();
        let start = Instant::now();
        ledger.record(Loss::of_client(LossReason::SubscriptionSuspended, &car()), 1);

        let alarms = [(0, true), (600, true), (605, false)].map(|(second, is_suspended)| {
            watch.sample(&ledger, is_suspended.then(|| (1, car())), start + Duration::from_secs(second)).len()
        });
        assert_eq!(alarms, [1, 1, 0]);
    }

    #[test]
    fn the_ledger_feeds_the_counter_behind_queue_dropping_with_all_drops() {
        let samples = recorded(|| {
            let ledger = LossLedger::default();
            ledger.record(Loss::of_client(LossReason::QueueFull, &car()), 2);
            ledger.record(Loss::of_client(LossReason::QueueFull, &car()).guaranteed_if(false), 3);
            assert_eq!(ledger.total(LossReason::QueueFull).unwrap().0, 2);
        });
        assert_eq!(samples.iter().find(|one| one.metric == Metric::QueueFullDrops).unwrap().value, 5);
    }
}
