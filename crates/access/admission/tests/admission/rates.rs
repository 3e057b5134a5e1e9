//! Messages and connects per second.

use crate::users::admission;
use metrics_exporter_prometheus::PrometheusBuilder;
use rollcall_admission::{Admission, AdmissionConfig, Share};
use rollcall_contracts::{Admission as _, LeaseGate, LeaseState, QuotaRefusal, RateLimitedPacket};
use rollcall_types::{BootTime, Incarnation};
use std::{
    future::ready,
    num::NonZeroU32,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

fn with(messages_per_second: u32, burst_percent: u32) -> Admission {
    admission(AdmissionConfig { messages_per_second, burst_percent, ..AdmissionConfig::default() }).1
}

/// How long a refused unit is told to wait.
fn refused_for_ms(admission: &Admission) -> u64 {
    match admission.charge(1) {
        Err(QuotaRefusal::OverQuota { retry_after_ms }) => retry_after_ms,
        other => panic!("{other:?}"),
    }
}

/// Units admitted in a busy loop of one-unit charges, and the seconds it took.
fn admitted(admission: &Admission, at_least: Duration) -> (f64, f64) {
    let began = Instant::now();
    let mut admitted = 0_u32;
    while began.elapsed() < at_least {
        admitted += u32::from(admission.charge(1).is_ok());
    }
    (f64::from(admitted), began.elapsed().as_secs_f64())
}

#[test]
fn no_limit_admits_everything() {
    let admission = with(0, 10);
    assert!(
        (0..10_000).all(|_| admission.charge(1000).is_ok() && admission.admit(RateLimitedPacket::Connects).is_ok())
    );
}

#[test]
fn a_second_admits_the_rate_and_at_most_the_burst_above_it() {
    for (rate, percent) in [(1000_u32, 10_u32), (200, 100), (500, 0)] {
        let admission = with(rate, percent);
        let (admitted, seconds) = admitted(&admission, Duration::from_millis(500));
        let burst = f64::from((rate * percent / 100).max(1));
        assert!(admitted <= f64::from(rate) * seconds + burst + 1.0, "{rate}/s + {percent} %: {admitted} in {seconds}");
        assert!(admitted > burst, "{rate}/s + {percent} %: {admitted} in {seconds}");
    }
}

#[test]
fn a_rejection_gives_the_retry_delay_in_milliseconds() {
    for (per_second, expected_ms) in [(1, 500..=1_000), (20, 1..=50)] {
        let admission = with(per_second, 0);
        assert_eq!(admission.charge(1), Ok(()));
        let wait_ms = refused_for_ms(&admission);
        assert!(expected_ms.contains(&wait_ms), "{per_second}/s: {wait_ms} ms");
        idle(Duration::from_millis(wait_ms));
        assert_eq!(admission.charge(1), Ok(()), "after {wait_ms} ms there is room");
    }

    let admission = with(1, 0);
    assert_eq!(admission.charge(0), Ok(()), "nothing asked is nothing refused");
}

/// Nothing is asked meanwhile.
fn idle(time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        std::hint::spin_loop();
    }
}

#[test]
fn a_charge_above_the_burst_creates_debt_and_one_above_a_full_second_is_rejected() {
    let admission = with(100, 10);
    assert_eq!(admission.max_single_charge(), 110);
    assert!(admission.charge(111).is_err());
    assert_eq!(admission.charge(60), Ok(()));
    assert!(admission.charge(1).is_err(), "50 are owed");

    idle(Duration::from_millis(550));
    assert_eq!(admission.charge(1), Ok(()), "time has paid for them, though nobody asked");
    assert!(admission.charge(60).is_err(), "the last second had 61");
}

#[test]
fn no_second_has_more_than_the_rate_and_its_burst_whatever_the_charges() {
    let admission = with(1_000, 10);
    let mut admitted: Vec<(Instant, Instant, u32)> = Vec::new();
    let began = Instant::now();
    for turn in 0_u32.. {
        let units = [1, 700, 1, 100, 1_000, 3][turn as usize % 6];
        let sent = Instant::now();
        if sent - began > Duration::from_secs(4) {
            break;
        }

        if admission.charge(units).is_ok() {
            admitted.push((sent, Instant::now(), units));
        }
    }

    for (place, (first, ..)) in admitted.iter().enumerate() {
        let end = *first + Duration::from_secs(1);
        let within = admitted[place..].iter().filter(|(_, came, _)| *came <= end);
        let units: u32 = within.map(|(.., units)| units).sum();
        assert!(units <= 1_100, "{units} in one second");
    }

    let all: u32 = admitted.iter().map(|(.., units)| units).sum();
    assert!(all >= 3_000, "{all} in four seconds");
}

#[test]
fn after_a_raise_a_large_charge_waits_a_second_since_another_node_may_have_had_it() {
    let share = |rate| Share::PerSecond(NonZeroU32::new(rate).unwrap());
    let admission = with(100, 10);
    admission.set_message_share(share(1_000));
    idle(Duration::from_millis(150));
    assert_eq!(admission.charge(50), Ok(()));

    idle(Duration::from_millis(100));
    assert!(admission.charge(1_000).is_err());

    idle(Duration::from_millis(1_000));
    assert_eq!(admission.charge(1_000), Ok(()));
}

#[test]
fn a_new_share_starts_without_tokens() {
    let admission = with(0, 100);
    admission.set_message_share(Share::PerSecond(NonZeroU32::new(1).unwrap()));
    assert!(refused_for_ms(&admission) <= 1_000);
    admission.set_message_share(Share::NoGrant);
    assert_eq!(admission.charge(1), Err(QuotaRefusal::NoGrant));
    admission.set_message_share(Share::Unlimited);
    assert_eq!(admission.charge(1), Ok(()));
}

#[test]
fn a_changed_share_keeps_its_debt_and_the_tokens_that_fit() {
    let share = |rate| Share::PerSecond(NonZeroU32::new(rate).unwrap());
    let saved = |admission: &Admission| (0..).take_while(|_| admission.charge(1).is_ok()).count();
    let admission = with(1_000, 10);
    admission.set_message_share(share(2_000));
    assert!((95..=110).contains(&saved(&admission)), "one is the price of looking, some come meanwhile");

    admission.set_message_share(share(1_000));
    assert!(saved(&admission) < 20, "nothing was saved up");

    let admission = with(1_000, 10);
    admission.set_message_share(share(100));
    assert!((10..=12).contains(&saved(&admission)));

    admission.charge_with_debt(500);
    admission.set_message_share(share(1_000));
    assert!(refused_for_ms(&admission) <= 1_000);
}

#[test]
fn debt_is_repaid_before_new_charges_are_admitted() {
    let admission = with(100, 10);
    (0..300).for_each(|_| admission.charge_with_debt(1));
    assert!((2_000..=3_000).contains(&refused_for_ms(&admission)));
    assert_eq!(admission.messages_requested(), 301);
}

/// The valid lease of a node that resumed this many milliseconds ago.
struct ResumedAgo(u64);

impl LeaseGate for ResumedAgo {
    fn state(&self, _: Incarnation) -> LeaseState {
        LeaseState::Valid
    }

    fn latest_incarnation(&self) -> Incarnation {
        Incarnation(1)
    }

    fn until_resumed(&self, _: Incarnation) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(ready(true))
    }

    fn last_paused_at(&self) -> Option<BootTime> {
        Some(BootTime(0))
    }

    fn valid_until(&self) -> Option<BootTime> {
        None
    }

    fn lease_ms(&self) -> u64 {
        5000
    }

    fn now(&self) -> BootTime {
        BootTime(self.0)
    }
}

#[test]
fn the_backlog_of_a_pause_leaves_no_debt() {
    for (resumed_ms_ago, is_admitted) in [(1000, true), (6000, false)] {
        let admission = with(100, 10).with_lease(Arc::new(ResumedAgo(resumed_ms_ago)));
        admission.charge_with_debt(300);

        assert_eq!(admission.messages_requested(), 300);
        assert_eq!(admission.charge(1).is_ok(), is_admitted, "{resumed_ms_ago} ms after the pause");
    }
}

#[test]
fn the_backlog_of_a_pause_passes_the_limits_of_subscriptions_but_not_of_connects() {
    use RateLimitedPacket::{Connects, Subscribes, Unsubscribes};

    for (packet, resumed_ms_ago, is_admitted) in
        [(Subscribes, 1000, true), (Unsubscribes, 1000, true), (Connects, 1000, false), (Subscribes, 6000, false)]
    {
        let admission = with(0, 10).with_lease(Arc::new(ResumedAgo(resumed_ms_ago)));
        admission.set_packet_share(packet, Share::NoGrant);

        assert_eq!(admission.admit(packet).is_ok(), is_admitted, "{packet:?}, {resumed_ms_ago} ms after the pause");
    }
}

#[test]
fn each_refusal_is_counted_by_kind() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let config = AdmissionConfig { connects_per_second: 1, messages_per_second: 1, ..AdmissionConfig::default() };
    let (_, admission) = metrics::with_local_recorder(&recorder, || admission(config));
    admission.set_message_share(Share::NoGrant);
    admission.set_packet_share(RateLimitedPacket::Connects, Share::NoGrant);
    assert!(
        admission.charge(1).is_err()
            && admission.charge(2).is_err()
            && admission.admit(RateLimitedPacket::Connects).is_err()
    );

    let text = recorder.handle().render();
    for line in [
        "rollcall_quota_limited_total{kind=\"messages\"} 2",
        "rollcall_quota_limited_total{kind=\"connects\"} 1",
        "rollcall_quota_limited_total{kind=\"auth_failures\"} 0",
    ] {
        assert!(text.lines().any(|known| known == line), "{line}: {text}");
    }
}

#[test]
fn each_kind_of_packet_has_a_rate_of_its_own_and_is_counted_by_its_name() {
    let recorder = PrometheusBuilder::new().build_recorder();
    for packet in RateLimitedPacket::ALL {
        let per_second = |kind| u32::from(kind == packet);
        let config = AdmissionConfig {
            connects_per_second: per_second(RateLimitedPacket::Connects),
            will_connects_per_second: per_second(RateLimitedPacket::WillConnects),
            subscribes_per_second: per_second(RateLimitedPacket::Subscribes),
            unsubscribes_per_second: per_second(RateLimitedPacket::Unsubscribes),
            ..AdmissionConfig::default()
        };

        let (_, admission) = metrics::with_local_recorder(&recorder, || admission(config));
        for kind in RateLimitedPacket::ALL {
            assert_eq!(admission.admit(kind), Ok(()));
            assert_eq!(admission.admit(kind).is_err(), kind == packet, "{kind:?} of {packet:?}");
        }
        assert_eq!(admission.charge(1), Ok(()));

        admission.set_packet_share(packet, Share::NoGrant);
        assert_eq!(admission.admit(packet), Err(QuotaRefusal::NoGrant));
    }

    let text = recorder.handle().render();
    for packet in RateLimitedPacket::ALL {
        let line = format!("rollcall_quota_limited_total{{kind=\"{}\"}} 2", packet.name());
        assert!(text.lines().any(|known| known == line), "{line}: {text}");
    }
}
