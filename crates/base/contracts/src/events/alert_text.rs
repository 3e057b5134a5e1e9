//! The sentences and the link with which events and lists explain an alert.

use jiff::{Timestamp, tz::Offset};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use rollcall_fleets::{Alert, AlertCondition, AlertDetails, AlertSubject, ClearReason, FleetCounts, GroupSubject};
use rollcall_types::DisconnectReason;

/// The text is the same when the alert is raised and cleared, so that it can be the title of an incident.
#[must_use]
pub fn message(alert: &Alert) -> String {
    let who = match &alert.subject {
        AlertSubject::Device(client_id) => client_id.as_str().to_owned(),
        AlertSubject::Fleet(_) => format!("devices of {}", alert.rule.fleet),
        AlertSubject::Group(group) => return group_message(alert, group),
    };

    match alert.rule.condition {
        AlertCondition::Offline { for_s } => format!("{who}: offline for {}", duration(for_s)),
        AlertCondition::Silent { for_s } => format!("{who}: nothing published for {}", duration(for_s)),
        AlertCondition::Flapping { count, window_s } => format!("{who}: {count} disconnects in {}", duration(window_s)),
        AlertCondition::OnlineShare { below_basis_points, .. } => {
            format!("{who}: fewer than {}% online", f64::from(below_basis_points) / 100.0)
        }
    }
}

fn group_message(alert: &Alert, group: &GroupSubject) -> String {
    let rule = &alert.rule;
    let label = rule.options.group_by.as_deref().unwrap_or_default();
    let place = if group.value.is_empty() { format!("without {label}") } else { format!("at {label}={}", group.value) };
    let state = match rule.condition {
        AlertCondition::Offline { .. } | AlertCondition::OnlineShare { .. } => "offline",
        AlertCondition::Silent { .. } => "silent",
        AlertCondition::Flapping { .. } => "flapping",
    };

    let since = time_of_day(alert.since_ms, alert);
    let mut text =
        format!("{} of {} {place}, {state} since {since}", group.affected, covered(alert, group.raised.devices));

    let never_connected = group.raised.devices.never_connected.min(group.affected);
    if rule.options.include_never_connected && never_connected > 0 {
        text += &format!(", {never_connected} never connected");
    }

    if let Some(cause) = node_cause(alert) {
        text += &format!(", {cause}");
    }

    text
}

/// Returns one line with all that is known about the alert. Unlike [`message`], it also says that the alert is cleared.
#[must_use]
pub fn summary(alert: &Alert, cleared: Option<ClearReason>) -> String {
    let mut parts = vec![match cleared {
        Some(reason) => format!("Cleared ({}): {}", reason.name(), message(alert)),
        None => message(alert),
    }];

    let devices = match (&alert.subject, cleared) {
        (AlertSubject::Fleet(reading), None | Some(ClearReason::Resolved)) => Some(reading.devices),
        (AlertSubject::Group(group), Some(ClearReason::Resolved)) => Some(group.devices),
        _ => None,
    };
    parts.extend(devices.map(|devices| format!("{} of {} online", devices.online, covered(alert, devices))));

    let Some(details) = &alert.details else { return parts.join("; ") };
    if cleared.is_none() {
        parts.extend(last_seen(alert, details));
        parts.extend(cause(alert, details));
    }

    if alert.client_id().is_some() && !details.labels.is_empty() {
        let labels: Vec<String> = details.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        parts.push(labels.join(", "));
    }

    parts.join("; ")
}

fn covered(alert: &Alert, devices: FleetCounts) -> String {
    match alert.rule.covered(devices) {
        1 => "1 device".to_owned(),
        count => format!("{count} devices"),
    }
}

fn last_seen(alert: &Alert, details: &AlertDetails) -> Option<String> {
    if alert.client_id().is_none() || !alert.rule.condition.is_about_offline_devices() {
        return None;
    }

    Some(match details.last_seen_ms {
        Some(unix_ms) => format!("last seen {}", time_of_day(unix_ms, alert)),
        None => "never connected".to_owned(),
    })
}

fn cause(alert: &Alert, details: &AlertDetails) -> Option<String> {
    let reason = details.disconnect_reason?.name();
    match (&alert.subject, node_cause(alert)) {
        // The message already says so.
        (AlertSubject::Group(_), Some(_)) => None,
        (_, Some(cause)) => Some(cause.to_owned()),
        (AlertSubject::Device(_), None) => Some(format!("last disconnect: {reason}")),
        (_, None) => Some(format!("most common disconnect: {reason}")),
    }
}

fn node_cause(alert: &Alert) -> Option<&'static str> {
    let reason = alert.details.as_ref()?.disconnect_reason.filter(|_| alert.is_caused_by_node())?;
    if reason == DisconnectReason::NodeLost {
        return Some("disconnected because a Rollcall node failed");
    }

    Some("disconnected because a Rollcall node stopped")
}

/// Returns the address of the console's page for the device, the group or the fleet.
#[must_use]
pub fn link(alert: &Alert) -> Option<String> {
    let console = alert.details.as_ref().map(|details| &details.console_url).filter(|url| !url.is_empty())?;
    let fleet = percent_encoded(&alert.rule.fleet);
    Some(match &alert.subject {
        AlertSubject::Device(client_id) => format!("{console}/#/clients/{}", percent_encoded(client_id.as_str())),
        AlertSubject::Fleet(_) => format!("{console}/#/fleets/{fleet}"),
        AlertSubject::Group(group) => {
            let label = percent_encoded(alert.rule.options.group_by.as_deref()?);
            format!("{console}/#/fleets/{fleet}/roll-call?label={label}&value={}", percent_encoded(&group.value))
        }
    })
}

fn percent_encoded(text: &str) -> PercentEncode<'_> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, ESCAPED)
}

/// Adds the date unless the alert was raised on the same day.
fn time_of_day(unix_ms: u64, alert: &Alert) -> String {
    let utc = |ms: u64| {
        let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
        Offset::UTC.to_datetime(at)
    };

    let at = utc(unix_ms);
    let is_same_day = at.date() == utc(alert.id.raised_at_ms).date();
    at.strftime(if is_same_day { "%R UTC" } else { "%F %R UTC" }).to_string()
}

fn duration(seconds: u32) -> String {
    let units = [(86_400_u32, "d"), (3600, "h"), (60, "min")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_fleets::{AlertId, AlertRule, RuleOptions, Tally};
    use rollcall_types::{ClientId, PartitionId};
    use std::sync::Arc;

    const AT_10_46: u64 = (10 * 60 + 46) * 60_000;

    fn alert(subject: AlertSubject, reason: DisconnectReason) -> Alert {
        let group_by = matches!(subject, AlertSubject::Group(_)).then(|| "site".to_owned());
        let options = RuleOptions { group_by, include_never_connected: false };
        let condition = AlertCondition::Offline { for_s: 600 };
        let details = AlertDetails {
            labels: vec![("site".to_owned(), "oslo".to_owned())],
            disconnect_reason: Some(reason),
            last_seen_ms: Some(AT_10_46),
            console_url: "https://mq.example".into(),
        };

        Alert {
            id: AlertId { raised_at_ms: AT_10_46 + 600_000, partition: PartitionId(0), number: 1 },
            rule: Arc::new(AlertRule { name: "down".into(), fleet: "meters".into(), condition, group: false, options }),
            subject,
            since_ms: AT_10_46,
            muted: false,
            details: Some(Box::new(details)),
        }
    }

    fn site(value: &str) -> AlertSubject {
        let raised = Tally { devices: FleetCounts { online: 4, offline: 63, never_connected: 2 }, ..Tally::default() };
        let devices = FleetCounts { online: 66, offline: 1, never_connected: 2 };
        AlertSubject::Group(Box::new(GroupSubject { value: value.into(), devices, raised, affected: 63 }))
    }

    #[test]
    fn a_site_alert_keeps_its_title_when_it_clears_and_links_to_the_site() {
        let oslo = alert(site("oslo"), DisconnectReason::KeepaliveTimeout);
        let title = "63 of 67 devices at site=oslo, offline since 10:46 UTC";
        assert_eq!(message(&oslo), title);
        assert_eq!(summary(&oslo, None), format!("{title}; most common disconnect: keepalive_timeout"));

        let cleared = summary(&oslo, Some(ClearReason::Resolved));
        assert_eq!(cleared, format!("Cleared (resolved): {title}; 66 of 67 devices online"));

        let odd = link(&alert(site("a&b |>"), DisconnectReason::Normal)).unwrap();
        assert_eq!(odd, "https://mq.example/#/fleets/meters/roll-call?label=site&value=a%26b%20%7C%3E");
    }

    #[test]
    fn a_node_is_named_as_the_cause_and_an_earlier_day_has_its_date() {
        let mut unlabelled = alert(site(""), DisconnectReason::NodeLost);
        unlabelled.id.raised_at_ms += 86_400_000;
        let expected = "63 of 67 devices without site, offline since 1970-01-01 10:46 UTC, \
                        disconnected because a Rollcall node failed";
        assert_eq!([message(&unlabelled), summary(&unlabelled, None)], [expected; 2]);
    }

    #[test]
    fn a_device_alert_has_its_last_disconnect_and_labels() {
        let device = alert(AlertSubject::Device(ClientId::new("a/1").unwrap()), DisconnectReason::ConnectionLost);
        let expected = "a/1: offline for 10 min; last seen 10:46 UTC; last disconnect: connection_lost; site=oslo";
        assert_eq!(summary(&device, None), expected);
        assert_eq!(link(&device).unwrap(), "https://mq.example/#/clients/a%2F1");
    }
}
