//! The history of each fleet's counts. The leader of the cluster group samples them.

use super::{
    RECENT_MS,
    series::{self, FLEETS, Point, Points, Resolution},
};
use crate::archive::MonitoringArchive;
use rollcall_cluster::Resources;
use rollcall_contracts::{FleetHistory, FleetSample, Fleets as _, wall_clock};
use rollcall_raft::Replication;
use rollcall_resources::FleetKind;
use tokio::time::sleep;

/// A leader also writes the coarse points of this period that are missing because there was no leader.
const BACKFILL_MS: u64 = 45 * 60_000;

/// Adds points to the archive until the future is dropped. Counts that are unavailable leave a gap.
pub(super) async fn sample(replication: &Replication, archive: &MonitoringArchive) {
    let [finest, coarser @ ..] = FLEETS;
    let mut earlier_ms = wall_clock().unix_ms();
    loop {
        sleep(finest.until_next(wall_clock().unix_ms())).await;
        let at_ms = finest.nearest(wall_clock().unix_ms());
        if replication.groups().cluster().handle().is_leader() && replication.fleets().has_fleets() {
            let point = read_counts(replication).await;
            if !point.is_empty() {
                finest.write(archive, at_ms, &point);
            }

            for resolution in coarser {
                let end_ms = resolution.floor(at_ms);
                if end_ms != resolution.floor(earlier_ms) {
                    let since_ms = resolution.floor(end_ms.saturating_sub(BACKFILL_MS));
                    let written = resolution.read(archive, None, since_ms, at_ms);
                    for (point_ms, point) in downsample(finest.read(archive, None, since_ms, at_ms), resolution) {
                        if point_ms <= end_ms && !written.contains_key(&point_ms) {
                            resolution.write(archive, point_ms, &point);
                        }
                    }
                }
            }
        }

        earlier_ms = at_ms;
    }
}

fn resources(replication: &Replication) -> Resources {
    replication.groups().cluster().replica().read().state.resources().clone()
}

/// Includes the time of creation, so that a fleet does not inherit the history of a deleted one.
fn series_name(resources: &Resources, fleet: &str) -> String {
    format!("{fleet}@{}", FleetKind::created_at(resources, fleet).unwrap_or_default())
}

async fn read_counts(replication: &Replication) -> Point {
    // Read before the counts, so that a deleted fleet's counts cannot enter the series of its successor.
    let resources = resources(replication);
    let summaries = replication.fleets().summaries().await.unwrap_or_default();
    let counted = summaries
        .fleets
        .into_iter()
        .filter_map(|(name, summary)| Some((series_name(&resources, &name), summary.counts?)));

    counted.map(|(name, counts)| (name, vec![counts.online, counts.offline, counts.never_connected])).collect()
}

/// Keeps each fleet's sample with the lowest online share, so that a short outage is still visible after a week.
fn downsample(samples: Points, resolution: Resolution) -> Points {
    let share = |values: &[u64]| decode(0, values).online_percent().unwrap_or(f64::INFINITY);
    let mut points = Points::new();
    for (at_ms, sample) in samples {
        let worst = points.entry(at_ms.next_multiple_of(resolution.interval_ms)).or_default();
        for (fleet, values) in sample {
            if worst.get(&fleet).is_none_or(|known| share(&values) <= share(known)) {
                worst.insert(fleet, values);
            }
        }
    }

    points
}

fn decode(at_ms: u64, values: &[u64]) -> FleetSample {
    let value = |index: usize| values.get(index).copied().unwrap_or_default();
    FleetSample { at_ms, online: value(0), offline: value(1), never_connected: value(2) }
}

pub(super) fn history(
    replication: &Replication,
    archive: &MonitoringArchive,
    fleet: &str,
    range_s: u64,
    now_ms: u64,
) -> FleetHistory {
    let name = series_name(&resources(replication), fleet);
    let resolution = Resolution::covering(FLEETS, range_s);
    let mut points =
        resolution.read(archive, Some(name.as_str()), now_ms.saturating_sub(range_s.saturating_mul(1000)), now_ms);
    series::end_with_newest(
        &mut points,
        FLEETS[0].read(archive, Some(name.as_str()), now_ms.saturating_sub(RECENT_MS), now_ms),
    );

    let samples = points.iter().filter_map(|(at_ms, point)| Some(decode(*at_ms, point.get(&name)?))).collect();
    FleetHistory { interval_ms: resolution.interval_ms, samples }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(a: [u64; 2], b: [u64; 2]) -> Point {
        Point::from([("a".to_owned(), a.to_vec()), ("b".to_owned(), b.to_vec())])
    }

    #[test]
    fn a_coarse_point_keeps_the_worst_sample_of_each_fleet() {
        let points = [point([9, 1], [0, 0]), point([2, 8], [3, 0]), point([10, 0], [5, 0])];
        let samples: Points = [15_000, 30_000, 120_000].into_iter().zip(points).collect();
        assert_eq!(downsample(samples, FLEETS[1]), Points::from([(120_000, point([2, 8], [5, 0]))]));
    }
}
