//! Derives the alarms about limits and dropped messages from this node's own counters. The components count these
//! anyway, so the message path pays nothing for the alarms.

use crate::counters::{Metric, Sample};
use rollcall_contracts::{Alarm, AlarmKind};
use rollcall_quota::OVERRIDABLE_KEYS;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

const WATCHED: [Metric; 6] = [
    Metric::OtherDrops,
    Metric::RetainedLimitDrops,
    Metric::ShedLogins,
    Metric::UnavailableLogins,
    Metric::QueueFullDrops,
    Metric::LimitHits,
];
/// The alarms of these counters ignore a short burst, unless it recurs.
const RECURRING: [Metric; 2] = [Metric::OtherDrops, Metric::LimitHits];
/// These limits shape normal traffic and reject nothing.
const HARMLESS_LIMITS: [&str; 2] = ["client_inflight", "keep_alive_max_s"];
/// No subscriber wants these messages, may have them or is there, or a limit with an alarm of its own rejects them.
const EXPECTED_DROPS: [&str; 6] =
    ["client_away", "expired", "no_receiver", "not_authorized", "over_quota", "packet_too_large"];
/// Longer than the drops that the restart of a node can cause.
const DROP_DURATION: Duration = Duration::from_secs(60);
/// A limit raises its alarm once it has been hit for this long.
const LIMIT_DURATION: Duration = Duration::from_secs(60);
/// Longer than the restart of a database.
const LOGIN_OUTAGE_DURATION: Duration = Duration::from_secs(10);
/// An alarm ends when its counter has not increased for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(30);
/// Bursts raise an alarm once they have recurred for this long.
const RECURRENCE_DURATION: Duration = Duration::from_secs(600);
/// Bursts that are further apart do not count as recurring.
const BURST_GAP_MAX: Duration = Duration::from_secs(300);

/// A series of increases of one counter.
struct Streak {
    began: Instant,
    last_increase: Instant,
    count: u64,
}

impl Streak {
    /// Adds an increase, which may be 0. The streak ends after a gap of more than `gap_max`.
    fn advance(streak: &mut Option<Streak>, increase: u64, gap_max: Duration, now: Instant) {
        streak.take_if(|streak| now > streak.last_increase + gap_max);

        if increase > 0 {
            let streak = streak.get_or_insert(Streak { began: now, last_increase: now, count: 0 });
            streak.last_increase = now;
            streak.count += increase;
        }
    }
}

#[derive(Default)]
pub(super) struct Series {
    last: u64,
    streak: Option<Streak>,
    /// The same increases, with longer gaps allowed.
    bursts: Option<Streak>,
    /// When the latest `streak` began.
    last_burst_began: Option<Instant>,
}

impl Series {
    /// Takes the counter's current value, and returns its increase since the last quiet period.
    pub(super) fn observe(&mut self, value: u64, now: Instant) -> Option<u64> {
        let increase = value.saturating_sub(self.last);
        self.last = value;

        Streak::advance(&mut self.streak, increase, QUIET_PERIOD, now);
        Streak::advance(&mut self.bursts, increase, BURST_GAP_MAX, now);

        let streak = self.streak.as_ref()?;
        self.last_burst_began = Some(streak.began);
        Some(streak.count)
    }

    /// Returns the bursts once they have recurred for long. A single long streak is no recurrence, so its alarm ends
    /// soon after it.
    fn recurring_bursts(&self) -> Option<&Streak> {
        let last_burst_began = self.last_burst_began?;
        self.bursts.as_ref().filter(|bursts| last_burst_began >= bursts.began + RECURRENCE_DURATION)
    }
}

#[derive(Default)]
pub(super) struct CounterWatch {
    /// By metric and label.
    series: BTreeMap<(Metric, String), Series>,
    retirements: u64,
}

impl CounterWatch {
    /// Takes a number that changes whenever a node of the cluster stops. Each stop can cause a burst, and those of a
    /// rolling restart must not add up to an alarm.
    pub(super) fn observe_retirements(&mut self, retirements: u64) {
        if retirements == self.retirements {
            return;
        }

        self.retirements = retirements;
        for series in self.series.values_mut().filter(|series| series.recurring_bursts().is_none()) {
            series.bursts = None;
        }
    }

    /// Returns the alarms that hold now.
    pub(super) fn sample(&mut self, samples: &[Sample], now: Instant) -> Vec<Alarm> {
        for sample in samples.iter().filter(|sample| WATCHED.contains(&sample.metric)) {
            self.series.entry((sample.metric, sample.label.clone())).or_default().observe(sample.value, now);
        }

        let mut alarms = Vec::new();
        for ((metric, label), series) in &self.series {
            let bursts = series.recurring_bursts().filter(|_| RECURRING.contains(metric));
            if let Some(streak) = bursts.or(series.streak.as_ref()) {
                alarms.extend(alarm(*metric, label, streak));
            }
        }

        alarms
    }
}

fn alarm(metric: Metric, label: &str, Streak { began, last_increase, count }: &Streak) -> Option<Alarm> {
    if metric == Metric::ShedLogins {
        let advice = match label {
            "password_hashing" => {
                "CPU for password hashes is short; known devices need none with auth.password_verifiers \
                 and a cluster.secret of at least 16 bytes"
            }
            _ => {
                "the authentication service is too slow; scale it, or raise auth.http.requests_max; for PostgreSQL \
                 logins, `rollcall rejections` shows whether queries or password hashes are the limit"
            }
        };

        return Some(Alarm::about(
            AlarmKind::Overloaded,
            label,
            format!("{count} logins were rejected as busy: {advice}"),
        ));
    }

    if metric == Metric::QueueFullDrops {
        let message = format!(
            "full session queues have dropped {count} messages; see `$events/session_queue_full`, the log, or for persistent sessions `rollcall sessions list`; raise their limits with `rollcall limits set`, or in their users' `user-limits`"
        );
        return Some(Alarm::new(AlarmKind::QueueDropping, message));
    }

    if metric == Metric::RetainedLimitDrops {
        let message = format!(
            "{count} messages were not retained: they exceed limits.retained_messages, limits.retained_bytes or 2 MiB"
        );
        return Some(Alarm::new(AlarmKind::RetainedFilling, message));
    }

    let duration = *last_increase - *began;
    if metric == Metric::OtherDrops {
        let message = format!("{count} messages were dropped in {} s, with the reason {label}", duration.as_secs());
        let is_problem = duration >= DROP_DURATION && !EXPECTED_DROPS.contains(&label);
        return is_problem.then(|| Alarm::about(AlarmKind::MessagesDropping, label, message));
    }

    if metric == Metric::UnavailableLogins {
        let message =
            format!("{count} logins failed because an authenticator is unavailable; see `rollcall rejections`");
        return (duration >= LOGIN_OUTAGE_DURATION).then(|| Alarm::new(AlarmKind::LoginsFailing, message));
    }

    (duration >= LIMIT_DURATION && !HARMLESS_LIMITS.contains(&label)).then(|| {
        let message =
            format!("the limit on {label} was hit {count} times in {} s{}", duration.as_secs(), remedy(label));
        Alarm::about(AlarmKind::LimitReached, label, message)
    })
}

/// Names the command for a limit that can change without a restart. The label of a rate lacks the key's unit.
fn remedy(label: &str) -> String {
    let key = OVERRIDABLE_KEYS.into_iter().find(|key| key.trim_end_matches("_per_second") == label);
    key.map(|key| format!("; change it with `rollcall limits set {key}=VALUE`")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::recorded;
    use metrics::counter;

    #[test]
    fn shed_logins_raise_an_alarm_that_names_the_shortage() {
        let samples = recorded(|| {
            counter!("rollcall_logins_shed_total", "resource" => "password_hashing").increment(7);
            counter!("rollcall_logins_shed_total", "resource" => "authentication_service").increment(0);
        });
        let [alarm] = &CounterWatch::default().sample(&samples, Instant::now())[..] else {
            panic!("expected one alarm")
        };

        assert!(alarm.message.starts_with("7 logins were rejected as busy: CPU for password hashes"));
    }

    #[test]
    fn a_lasting_outage_of_an_authenticator_raises_an_alarm_but_wrong_passwords_do_not() {
        let mut watch = CounterWatch::default();
        let start = Instant::now();
        let alarms = [(0, 1), (5, 2), (10, 3), (45, 3), (60, 3)].map(|(second, failed)| {
            let samples = recorded(|| {
                counter!("rollcall_authentications_total", "result" => "unavailable").increment(failed);
                counter!("rollcall_authentications_total", "result" => "rejected").increment(second);
            });
            watch.sample(&samples, start + Duration::from_secs(second)).len()
        });
        assert_eq!(alarms, [0, 0, 1, 0, 0]);
    }

    #[test]
    fn only_lasting_and_unexpected_drops_raise_an_alarm() {
        let mut watch = CounterWatch::default();
        let start = Instant::now();

        let subjects = [1, 25, 50, 75].map(|second| {
            let samples = recorded(|| {
                counter!("rollcall_messages_dropped_total", "reason" => "peer_queue_full").increment(second);
                counter!("rollcall_messages_dropped_total", "reason" => "no_receiver").increment(second);
                counter!("rollcall_messages_dropped_total", "reason" => "publisher_gone").increment(9);
            });
            let alarms = watch.sample(&samples, start + Duration::from_secs(second));
            alarms.into_iter().map(|alarm| alarm.subject).collect::<String>()
        });

        assert_eq!(subjects, ["", "", "", "peer_queue_full"]);
    }

    /// Returns the minutes at which a drop and a limit both have an alarm. `at_second` returns the value of both counters,
    /// and the number of retirements.
    fn minutes_with_alarms(at_second: impl Fn(u64) -> (u64, u64)) -> Vec<u64> {
        let mut watch = CounterWatch::default();
        let start = Instant::now();

        let mut minutes = Vec::new();
        for second in (0..1800).step_by(10) {
            let (value, retirements) = at_second(second);
            let samples = recorded(|| {
                counter!("rollcall_messages_dropped_total", "reason" => "peer_queue_full").increment(value);
                counter!("rollcall_quota_limited_total", "kind" => "messages").increment(value);
            });

            watch.observe_retirements(retirements);
            if watch.sample(&samples, start + Duration::from_secs(second)).len() == 2 && second % 60 == 50 {
                minutes.push(second / 60);
            }
        }

        minutes
    }

    #[test]
    fn bursts_raise_an_alarm_if_they_recur_for_ten_minutes_without_restarts() {
        let each_minute_until_the_twelfth = |second: u64| (1 + second.min(720) / 60, 0);
        assert_eq!(minutes_with_alarms(each_minute_until_the_twelfth), [10, 11, 12, 13, 14, 15, 16]);

        let every_six_minutes = |second| (1 + second / 360, 0);
        assert!(minutes_with_alarms(every_six_minutes).is_empty());

        let rolling_restart = |second| (1 + second / 150, second / 150);
        assert!(minutes_with_alarms(rolling_restart).is_empty());

        let steady_for_twelve_minutes = |second: u64| (1 + second.min(720), 0);
        assert_eq!(minutes_with_alarms(steady_for_twelve_minutes).last(), Some(&11));
    }

    #[test]
    fn limit_alarms_fire_after_a_minute_drop_alarms_immediately_and_both_clear() {
        let mut watch = CounterWatch::default();
        let start = Instant::now();
        let mut sample = |second: u64, hits: u64, drops: u64| {
            let samples = recorded(|| {
                counter!("rollcall_quota_limited_total", "kind" => "connections").increment(hits);
                counter!("rollcall_quota_limited_total", "kind" => "client_inflight").increment(second);
                counter!("rollcall_messages_dropped_total", "reason" => "queue_full").increment(drops);
                counter!("rollcall_messages_dropped_total", "reason" => "expired").increment(second);
            });
            let alarms = watch.sample(&samples, start + Duration::from_secs(second));
            alarms.into_iter().map(|alarm| alarm.message).collect::<Vec<_>>()
        };

        assert!(sample(0, 0, 0).is_empty() && sample(5, 1, 0).is_empty() && sample(30, 2, 0).is_empty());
        assert!(sample(55, 3, 4)[0].starts_with("full session queues have dropped 4 messages"));
        assert_eq!(
            sample(65, 9, 4)[1],
            "the limit on connections was hit 9 times in 60 s; change it with `rollcall limits set connections=VALUE`"
        );
        assert_eq!(sample(90, 9, 4).len(), 1);
        assert!(sample(100, 10, 4).is_empty(), "a new streak has begun");
    }
}
