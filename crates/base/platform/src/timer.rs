//! A timer for load generators. Tokio's timers have a resolution of one millisecond, ten times the latency being
//! measured. A `timerfd` has microsecond precision and needs no busy-waiting.

use std::{io, time::Instant};

/// A timer with microsecond precision. The fallback uses Tokio's timers.
pub struct PreciseTimer {
    #[cfg(target_os = "linux")]
    timerfd: Option<linux::Timerfd>,
}

impl PreciseTimer {
    /// Must be called within a tokio runtime.
    pub fn new() -> io::Result<PreciseTimer> {
        Ok(PreciseTimer {
            #[cfg(target_os = "linux")]
            timerfd: crate::kernel::is_linux().then(linux::Timerfd::new).transpose()?,
        })
    }

    /// Sleeps until `moment`. Returns immediately if it is in the past.
    pub async fn sleep_until(&self, moment: Instant) -> io::Result<()> {
        let left = moment.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }

        #[cfg(target_os = "linux")]
        if let Some(timerfd) = &self.timerfd {
            return timerfd.sleep(left).await;
        }

        tokio::time::sleep(left).await;
        Ok(())
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use rustix::{
        io::Errno,
        time::{
            Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
        },
    };
    use std::{io, os::fd::OwnedFd, time::Duration};
    use tokio::io::unix::AsyncFd;

    pub(super) struct Timerfd(AsyncFd<OwnedFd>);

    impl Timerfd {
        #[expect(deprecated, reason = "the replacement is unsafe; an OwnedFd meets all of its requirements")]
        pub(super) fn new() -> io::Result<Timerfd> {
            let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            AsyncFd::new(timer).map(Timerfd)
        }

        /// A duration of zero would disarm the timer.
        pub(super) async fn sleep(&self, duration: Duration) -> io::Result<()> {
            let it_value = Timespec::try_from(duration).map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;

            loop {
                let mut ready = self.0.readable().await?;
                let mut expirations = [0_u8; 8];
                match rustix::io::read(&self.0, &mut expirations) {
                    Ok(_) => return Ok(()),
                    Err(Errno::AGAIN | Errno::INTR) => ready.clear_ready(),
                    Err(error) => return Err(error.into()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn the_fallback_never_wakes_early() {
        let timer = PreciseTimer {
            #[cfg(target_os = "linux")]
            timerfd: None,
        };
        let moment = Instant::now() + Duration::from_micros(1_300);
        timer.sleep_until(moment).await.unwrap();
        assert!(Instant::now() >= moment);
    }
}
