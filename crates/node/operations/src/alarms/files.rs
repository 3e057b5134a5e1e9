//! Checks the free disk space, the reloaded files, and the expiry of certificates and revocation lists. It may block.

use crate::access::devices::registered_authorities;
use rollcall_config::Config;
use rollcall_contracts::{Alarm, AlarmKind, certificate_id};
use rollcall_raft::Replication;
use rollcall_reload::{FileStatus, Reloader};
use rollcall_tls::parse_der_certificate;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

const DISK_RAISE_PERCENT: u64 = 80;
/// Lower than [`DISK_RAISE_PERCENT`], so that compaction does not make the alarm flap.
const DISK_CLEAR_PERCENT: u64 = 77;
const HOUR_S: u64 = 3600;
const DAY_S: u64 = 24 * HOUR_S;
const EXPIRY_WARNING_MAX_S: u64 = 14 * DAY_S;
/// cert-manager and ACME clients renew with a third of the lifetime left. The warning comes when half of that is gone.
const EXPIRY_WARNING_DIVISOR: u64 = 6;
/// The length of the fingerprint prefix that names a certificate in an alarm.
const FINGERPRINT_PREFIX_BYTES: usize = 8;

pub(super) struct FileChecks {
    data_dir: PathBuf,
    reloader: Reloader,
    replication: Arc<Replication>,
}

impl FileChecks {
    pub(super) fn new(config: &Config, reloader: Reloader, replication: Arc<Replication>) -> Self {
        FileChecks { data_dir: config.node.data_dir.clone(), reloader, replication }
    }

    /// `before` is the result of the previous call.
    pub(super) fn check(&self, before: &[Alarm], now_s: u64) -> Vec<Alarm> {
        let was_raised = before.iter().any(|alarm| alarm.kind == AlarmKind::DiskAlmostFull);
        let files = self.reloader.statuses();

        // Several connectors or listeners may use one file.
        let problems: BTreeMap<_, _> = files.iter().filter_map(|file| Some((&file.path, file_alarm(file)?))).collect();
        let mut alarms: Vec<_> = problems.into_values().collect();

        let mut places = BTreeMap::new();
        for der in registered_authorities(&self.replication).active {
            places.insert(der, "the registered certificate authorities");
        }
        for file in files {
            places.extend(file.certificates.into_iter().map(|der| (der, file.setting)));
        }
        alarms.extend(places.iter().filter_map(|(der, place)| expiry_alarm(place, der, now_s)));

        alarms.extend(self.stale_lists(now_s));
        alarms.extend(self.disk_alarm(was_raised));
        alarms
    }

    fn stale_lists(&self, now_s: u64) -> Vec<Alarm> {
        let applied = self.replication.groups().cluster().replica().read();
        let stale = applied.state.revocation_lists().iter().filter(|list| list.is_stale(now_s));
        stale
            .map(|list| {
                let issuer = &list.issuer_name;
                let message = format!("the revocation list of {issuer:?} is past its next update; import a newer one");
                Alarm::about(AlarmKind::RevocationListStale, &list.id, message)
            })
            .collect()
    }

    fn disk_alarm(&self, was_raised: bool) -> Option<Alarm> {
        let disk = rustix::fs::statvfs(&self.data_dir).ok()?;

        // Like `df`, this leaves out the blocks that are reserved for root.
        let used = disk.f_blocks.saturating_sub(disk.f_bfree);
        let percent = used.saturating_mul(100).checked_div(used.saturating_add(disk.f_bavail))?;
        (percent >= if was_raised { DISK_CLEAR_PERCENT } else { DISK_RAISE_PERCENT }).then(|| {
            let path = self.data_dir.display();
            let free_mib = disk.f_bavail.saturating_mul(disk.f_frsize) >> 20;
            Alarm::new(
                AlarmKind::DiskAlmostFull,
                format!("the disk of {path} is {percent} % full; {free_mib} MiB are free"),
            )
        })
    }
}

fn file_alarm(file: &FileStatus) -> Option<Alarm> {
    let message = format!("a file of {} is unusable: {}", file.setting, file.problem.as_ref()?);
    Some(Alarm::about(AlarmKind::FileUnusable, file.path.display().to_string(), message))
}

fn expiry_alarm(place: &str, der: &[u8], now_s: u64) -> Option<Alarm> {
    let certificate = parse_der_certificate(der)?;
    let when = describe_expiry(certificate.not_before_s, certificate.not_after_s, now_s)?;

    let message = format!("the certificate {:?} in {place} {when}", certificate.distinguished_name);
    let subject = certificate_id(&certificate.fingerprint[..FINGERPRINT_PREFIX_BYTES]);
    Some(Alarm::about(AlarmKind::CertificateExpiring, subject, message))
}

/// Returns `None` while a renewal is not overdue.
fn describe_expiry(not_before_s: u64, not_after_s: u64, now_s: u64) -> Option<String> {
    let Some(left_s) = not_after_s.checked_sub(now_s) else { return Some("has expired".to_owned()) };

    let lifetime_s = not_after_s.saturating_sub(not_before_s);
    if left_s > EXPIRY_WARNING_MAX_S.min(lifetime_s / EXPIRY_WARNING_DIVISOR) {
        return None;
    }

    Some(match left_s {
        ..HOUR_S => format!("expires in {} min", left_s / 60),
        HOUR_S..DAY_S => format!("expires in {} h", left_s / HOUR_S),
        DAY_S.. => format!("expires in {} d", left_s / DAY_S),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_warning_follows_the_lifetime() {
        for (lifetime_s, warning_s, text) in [
            (HOUR_S, 600, "expires in 10 min"),
            (DAY_S, 4 * HOUR_S, "expires in 4 h"),
            (6 * DAY_S, DAY_S, "expires in 1 d"),
            (90 * DAY_S, 14 * DAY_S, "expires in 14 d"),
            (3650 * DAY_S, 14 * DAY_S, "expires in 14 d"),
        ] {
            let at = |now_s| describe_expiry(0, lifetime_s, now_s);

            assert_eq!(at(lifetime_s - warning_s - 1), None);
            assert_eq!(at(lifetime_s - warning_s).as_deref(), Some(text));
            assert_eq!(at(lifetime_s + 1).as_deref(), Some("has expired"));
        }
    }
}
