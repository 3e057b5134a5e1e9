//! Loads the clocks of this node's groups at startup, and saves them whenever one is adjusted.
//!
//! A saved clock stays valid as long as it is not adjusted, so an idle node rarely writes and a shutdown needs no final
//! write.

use crate::{
    clock::{GroupClock, boot_time, machine_time},
    payload,
    replica::machine::run_blocking,
};
use parking_lot::Mutex;
use rollcall_cluster::{ClockReading, DOWNTIME_MS_MAX, Downtime, MachineTime, SavedClocks};
use rollcall_storage::{ClockFile, next_tick};
use rollcall_types::{ClusterTime, GroupId};
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

/// How often the clocks are compared with the saved ones.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A group's saved clock is dropped if its replica is not opened within this time after startup. The replica has then
/// moved to another node, and the unused clock would drift.
const OPEN_TIMEOUT_MS: u64 = 600_000;

/// The clocks of all groups that have a replica on this node.
pub(crate) struct Clocks {
    file: Option<ClockFile>,
    started: MachineTime,
    groups: Mutex<BTreeMap<GroupId, ClockSlot>>,
}

enum ClockSlot {
    Loaded(Arc<GroupClock>),
    Open(Weak<GroupClock>),
}

impl Clocks {
    /// Resumes the saved clocks. If none are saved, each group gets its time from its peers or its log.
    pub(crate) fn load(file: Option<ClockFile>) -> Clocks {
        let saved = file.as_ref().map_or(Ok(None), read).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the file `clocks`; this node cannot tell how long it was down");
            None
        });
        let started = machine_time();
        let groups = saved.map(|saved| resume(saved, &started)).unwrap_or_default();
        Clocks { file, started, groups: Mutex::new(groups) }
    }

    /// Returns the clock for a replica that is being opened.
    pub(crate) fn open(&self, group: GroupId) -> Arc<GroupClock> {
        let mut groups = self.groups.lock();
        let clock = match groups.remove(&group) {
            Some(ClockSlot::Loaded(clock)) => clock,
            Some(ClockSlot::Open(_)) | None => Arc::default(),
        };
        groups.insert(group, ClockSlot::Open(Arc::downgrade(&clock)));
        clock
    }

    /// Saves the groups' clocks to their file whenever one is adjusted. Runs forever, or returns immediately if there
    /// is no file.
    pub(crate) async fn run_save_loop(self: Arc<Self>) {
        let Some(file) = &self.file else { return };
        let mut saved = SavedClocks { at: self.started.clone(), readings: BTreeMap::new() };
        let mut is_failing = false;
        loop {
            let current = self.current();
            if saved.is_outdated_by(&current) {
                match write(file.clone(), &current).await {
                    Ok(()) => (saved, is_failing) = (current, false),
                    Err(error) if !is_failing => {
                        tracing::warn!(%error, "cannot write the file `clocks`; retrying");
                        is_failing = true;
                    }
                    Err(_) => {}
                }
            }

            next_tick(CHECK_INTERVAL).await;
        }
    }

    fn current(&self) -> SavedClocks {
        let awaits_replicas = boot_time().0.saturating_sub(self.started.boot_ms) < OPEN_TIMEOUT_MS;
        let mut groups = self.groups.lock();
        groups.retain(|_, slot| awaits_replicas || matches!(slot, ClockSlot::Open(_)));

        let reading = |(group, slot): (&GroupId, &ClockSlot)| {
            let reading = match slot {
                ClockSlot::Loaded(clock) => clock.reading(),
                ClockSlot::Open(clock) => clock.upgrade()?.reading(),
            };
            (reading.time > ClusterTime(0)).then_some((*group, reading))
        };
        let readings = groups.iter().filter_map(reading).collect();

        // The machine time is read after the clocks, so that a delay in between is not counted twice after a restart.
        SavedClocks { at: machine_time(), readings }
    }
}

fn resume(saved: SavedClocks, now: &MachineTime) -> BTreeMap<GroupId, ClockSlot> {
    let downtime = saved.downtime(now);
    if downtime == Downtime::Unknown {
        tracing::warn!(
            saved_at_ms = saved.at.wall_ms,
            now_ms = now.wall_ms,
            downtime_ms_max = DOWNTIME_MS_MAX,
            "the wall clock shows an implausible downtime, which this node does not count toward expiries; check the clock"
        );
    }

    let resume = |(group, reading): (GroupId, ClockReading)| {
        let clock = GroupClock::default();
        clock.merge(reading.after_downtime(downtime));
        (group, ClockSlot::Loaded(Arc::new(clock)))
    };

    saved.readings.into_iter().map(resume).collect()
}

fn read(file: &ClockFile) -> io::Result<Option<SavedClocks>> {
    file.read()?.map(|bytes| payload::decode(&bytes).map_err(io::Error::other)).transpose()
}

async fn write(file: ClockFile, clocks: &SavedClocks) -> io::Result<()> {
    let bytes = payload::encode(clocks).map_err(io::Error::other)?;
    run_blocking(move || file.write(&bytes)).await?
}
