//! Raises the alarms about persistent queues that are filling up, for the inbox groups that this node leads.

use rollcall_contracts::{Alarm, AlarmKind, InboxLog};
use rollcall_inbox::{Fill, FillReport, FillScan, OfflineUsage, QueueFill};
use rollcall_types::{ClientId, ClusterTime, GroupId, InboxGroup};
use std::{collections::BTreeMap, time::Duration};

/// The maximum number of sessions per inbox group that have an alarm of their own.
const SESSIONS_MAX: usize = 5;
/// Client ids and usernames are cut off at this length.
const NAME_CHARS_MAX: usize = 256;
/// One step takes under a millisecond. Status queries and commits share its thread.
const STEP_SESSIONS_MAX: u32 = 4096;

/// When each filling queue was first reported, and the part of its limit that it had then.
type FirstSamples = BTreeMap<ClientId, (ClusterTime, f64)>;

#[derive(Default)]
pub(super) struct QueueWatch(FirstSamples);

impl QueueWatch {
    pub(super) async fn check(&mut self, log: &dyn InboxLog) -> Vec<Alarm> {
        let earlier = std::mem::take(&mut self.0);
        let groups = log.groups();

        let mut all = Vec::new();
        for group in &groups {
            let Some((report, now)) = scan_group(log, *group).await else { continue };
            for queue in &report.filling {
                let first = earlier.get(&queue.client_id).copied().unwrap_or((now, fullest(queue).0.ratio()));
                self.0.insert(queue.client_id.clone(), first);
                all.push(queue_alarm(queue, &report, time_left(queue, first, now)));
            }

            all.extend(storage_alarm(*group, groups.len(), &report, now));
        }

        all
    }
}

/// Returns `None` unless this node leads the group throughout the scan.
async fn scan_group(log: &dyn InboxLog, group: InboxGroup) -> Option<(FillReport, ClusterTime)> {
    let mut scan = FillScan::new(SESSIONS_MAX);
    loop {
        let mut step = None;
        log.inspect_if_leader(group, &mut |state, now| {
            step = Some((state.scan_fill(&mut scan, STEP_SESSIONS_MAX), now))
        });
        if let (Some(report), now) = step? {
            return Some((report, now));
        }

        tokio::task::yield_now().await;
    }
}

/// Extrapolates the faster of the growth since the first sample and since the client last read. Returns `None` for a
/// queue that does not grow.
fn time_left(queue: &QueueFill, (first_at, first_ratio): (ClusterTime, f64), now: ClusterTime) -> Option<Duration> {
    let ratio = fullest(queue).0.ratio();
    let per_second = |growth: f64, since: ClusterTime| growth * 1000.0 / now.since(since).max(1000) as f64;
    let while_absent = if queue.is_connected { 0.0 } else { per_second(ratio, queue.active_at) };

    let rate = per_second(ratio - first_ratio, first_at).max(while_absent);
    Duration::try_from_secs_f64((1.0 - ratio).max(0.0) / rate.max(f64::MIN_POSITIVE)).ok()
}

fn queue_alarm(queue: &QueueFill, report: &FillReport, time_left: Option<Duration>) -> Alarm {
    let consequence = if queue.policy.drops() { "it drops messages" } else { "its publishers must wait" };
    let forecast = match time_left.map(|left| left.as_secs()) {
        Some(0) => format!("it is full, so {consequence}"),
        Some(seconds) => format!("it is full in about {}, and then {consequence}", describe_duration(seconds)),
        None => format!("it is not growing, but once it is full {consequence}"),
    };

    let unlisted = match report.filling_count - report.filling.len() {
        0 => String::new(),
        count => format!("; {count} smaller queues are over half full too, see `rollcall sessions list`"),
    };

    let client_id = printable(queue.client_id.as_str());
    let repair =
        if queue.is_suspended { "correct the policy that suspends its subscription" } else { "repair the client" };
    let message = format!(
        "{}; {forecast}; {repair}, or delete the session and its messages with `rollcall sessions remove {}`{unlisted}",
        describe(queue),
        as_argument(&client_id)
    );

    Alarm::about(AlarmKind::QueueFilling, client_id, message)
}

/// All groups share the storage, so only those with at least an equal part of its usage report it.
fn storage_alarm(group: InboxGroup, groups: usize, report: &FillReport, now: ClusterTime) -> Option<Alarm> {
    let FillReport { storage, sessions, .. } = *report;
    let is_large = report.own_bytes >= storage.used / groups.max(1) as u64;
    if !(storage.is_over_half() && is_large) && !sessions.is_over_half() {
        return None;
    }

    let group = GroupId::inbox_group(group).to_string();
    let (resource, remedy) = match report.is_short_of_memory {
        true => ("memory", "add memory to the smallest node"),
        false => ("storage", "add disk to the smallest node, or run `rollcall limits set inbox_bytes=SIZE`"),
    };

    let largest = report.largest.as_ref().map_or_default(|queue| format!("; largest queue: {}", describe(queue)));
    let message = format!(
        "sessions and their messages use {} bytes of {resource}, and long queues share at most {}; {group} stores {} sessions, \
         and refuses new ones from {} on; {remedy}{}{largest}",
        storage.used,
        storage.limit,
        sessions.used,
        sessions.limit,
        describe_offline(report, now)
    );

    Some(Alarm::about(AlarmKind::InboxGroupFilling, &group, message))
}

/// Returns a clause for an alarm's message, or nothing if no session is offline.
fn describe_offline(report: &FillReport, now: ClusterTime) -> String {
    let OfflineUsage { sessions, messages, bytes } = report.offline;
    if sessions == 0 {
        return String::new();
    }

    let absent = report.absent.iter().map(|session| {
        format!("{:?} ({})", printable(session.client_id.as_str()), describe_duration(now.since(session.since) / 1000))
    });

    format!(
        "; its {sessions} offline sessions hold {messages} messages ({bytes} bytes), the longest absent are {}, \
         and `rollcall sessions remove --offline-for DURATION` removes abandoned ones",
        absent.collect::<Vec<_>>().join(", ")
    )
}

fn fullest(queue: &QueueFill) -> (Fill, &'static str) {
    if queue.messages.ratio() > queue.bytes.ratio() { (queue.messages, "messages") } else { (queue.bytes, "bytes") }
}

fn describe(queue: &QueueFill) -> String {
    let (fill, unit) = fullest(queue);
    let state = if queue.is_connected { "connected" } else { "offline" };
    let client_id = printable(queue.client_id.as_str());
    let username = printable(&queue.username);
    format!("the {state} session {client_id:?} of user {username:?} has {} of {} {unit} queued", fill.used, fill.limit)
}

fn describe_duration(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// A client chooses its id, and an operator pastes the command into a shell.
fn as_argument(client_id: &str) -> String {
    let quoted = shlex::try_quote(client_id).unwrap_or_default();
    if client_id.starts_with('-') { format!("-- {quoted}") } else { quoted.into_owned() }
}

fn printable(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::AbsentSession;
    use rollcall_types::QueuePolicy;

    const HOUR: u64 = 3_600_000;

    fn queue(client_id: &str, used: u64) -> QueueFill {
        QueueFill {
            client_id: ClientId::new(client_id).unwrap(),
            username: "a\n".into(),
            is_connected: false,
            is_suspended: false,
            active_at: ClusterTime(0),
            policy: QueuePolicy::Wait,
            messages: Fill::default(),
            bytes: Fill { used, limit: 16 },
        }
    }

    #[test]
    fn the_alarm_of_a_queue_names_the_session_the_time_left_and_a_command_that_is_safe_to_paste() {
        let queue = queue("-x; ls", 12);
        let now = ClusterTime(12 * HOUR);
        let message = queue_alarm(&queue, &FillReport::default(), time_left(&queue, (now, 0.75), now)).message;

        assert!(
            message.starts_with("the offline session \"-x; ls\" of user \"a\u{fffd}\" has 12 of 16 bytes"),
            "{message}"
        );
        assert!(message.contains("full in about 4 h, and then its publishers must wait"), "{message}");
        assert!(message.ends_with("`rollcall sessions remove -- '-x; ls'`"), "{message}");
    }

    #[test]
    fn the_time_left_follows_recent_growth_and_is_unknown_without_any() {
        let now = ClusterTime(1_000 * HOUR);
        let hour_ago = ClusterTime(999 * HOUR);
        let left = |queue: &QueueFill, earlier| {
            time_left(queue, (hour_ago, earlier), now).map(|left| left.as_secs_f64().round())
        };

        assert_eq!(left(&queue("a", 12), 0.5), Some(3_600.0));
        assert_eq!(left(&QueueFill { is_connected: true, ..queue("a", 12) }, 0.75), None);
        assert_eq!(left(&QueueFill { is_connected: true, ..queue("a", 17) }, 17.0 / 16.0), Some(0.0));
    }

    #[test]
    fn the_alarm_of_the_storage_names_the_longest_absent_sessions_and_comes_from_its_large_users() {
        let absent = vec![AbsentSession { since: ClusterTime(0), client_id: ClientId::new("old").unwrap() }];
        let offline = OfflineUsage { sessions: 4, messages: 5, bytes: 9 };
        let report = FillReport {
            storage: Fill { used: 60, limit: 100 },
            own_bytes: 10,
            absent,
            offline,
            ..FillReport::default()
        };
        let alarm = |report: &FillReport| storage_alarm(InboxGroup(0), 6, report, ClusterTime(72 * HOUR));

        let message = alarm(&report).unwrap().message;
        assert!(
            message.contains("add disk") && message.contains("the longest absent are \"old\" (3 days)"),
            "{message}"
        );
        assert_eq!(alarm(&FillReport { own_bytes: 9, ..report }), None);
    }
}
