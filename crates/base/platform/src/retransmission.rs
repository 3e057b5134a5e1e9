//! Limits how long TCP waits before it sends unacknowledged data again.
//!
//! The wait doubles up to two minutes, and a packet from the peer does not end it. Data for a modem that has slept would
//! therefore arrive long after the modem has woken.

use std::{io, os::fd::AsFd, time::Duration};

/// The limit of one socket.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
pub struct BackoffLimit {
    limit_ms: u32,
    is_lifted: bool,
}

impl BackoffLimit {
    /// Limits the wait to `limit`, or to twice the connection's current timeout on a slow link. Returns `None` before
    /// Linux 6.15.
    pub fn set(socket: &impl AsFd, limit: Duration) -> Option<Self> {
        #[cfg(target_os = "linux")]
        if crate::kernel::is_linux() {
            return linux::set(socket, limit).ok();
        }

        let _ = (socket, limit);
        None
    }

    /// Lifts the limit while the peer's window is closed. Returns true while the peer has not acknowledged all data.
    ///
    /// The kernel gives up on a closed window after a number of waits, which the limit would turn into seconds. Call this
    /// more often than the limit while data is outstanding.
    pub fn follow_window(&mut self, socket: &impl AsFd) -> io::Result<bool> {
        #[cfg(target_os = "linux")]
        return linux::follow_window(self, socket);

        #[cfg(not(target_os = "linux"))]
        Ok(_ = socket).map(|()| false)
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use super::{AsFd, BackoffLimit, Duration, io};
    use nix::{
        getsockopt_impl, libc, setsockopt_impl, sockopt_impl,
        sys::socket::{getsockopt, setsockopt},
    };

    const TCP_RTO_MAX_MS: libc::c_int = 44;
    const BACKOFF_MS_MAX: u32 = 120_000;

    // The positions of 32-bit words in `tcp_info`.
    const TIMEOUT_US: usize = 2;
    const UNACKNOWLEDGED_SEGMENTS: usize = 6;
    const UNSENT_BYTES: usize = 36;
    const PEER_WINDOW: usize = 57;

    // Only a kernel that has `TCP_RTO_MAX_MS` is sure to fill this length.
    sockopt_impl!(Info, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; PEER_WINDOW + 1]);
    sockopt_impl!(BackoffMax, Both, libc::IPPROTO_TCP, TCP_RTO_MAX_MS, u32);

    pub(super) fn set(socket: &impl AsFd, limit: Duration) -> io::Result<BackoffLimit> {
        getsockopt(socket, BackoffMax)?;

        let timeout = Duration::from_micros(getsockopt(socket, Info)?[TIMEOUT_US].into());
        let limit_ms = u32::try_from(limit.max(2 * timeout).as_millis()).unwrap_or(u32::MAX).min(BACKOFF_MS_MAX);
        setsockopt(socket, BackoffMax, &limit_ms)?;

        Ok(BackoffLimit { limit_ms, is_lifted: false })
    }

    pub(super) fn follow_window(limit: &mut BackoffLimit, socket: &impl AsFd) -> io::Result<bool> {
        let info = getsockopt(socket, Info)?;
        let is_outstanding = info[UNACKNOWLEDGED_SEGMENTS] > 0 || info[UNSENT_BYTES] > 0;
        let is_closed = is_outstanding && (info[PEER_WINDOW] == 0 || info[UNACKNOWLEDGED_SEGMENTS] == 0);

        if limit.is_lifted != is_closed {
            setsockopt(socket, BackoffMax, if is_closed { &BACKOFF_MS_MAX } else { &limit.limit_ms })?;
            limit.is_lifted = is_closed;
        }

        Ok(is_outstanding)
    }

    #[cfg(test)]
    mod tests {
        use super::*;
        use std::{
            io::{Read as _, Write as _},
            net::{TcpListener, TcpStream},
            time::Instant,
        };

        #[test]
        fn a_fast_link_has_the_limit_except_while_its_window_is_closed() {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut peer, _) = listener.accept().unwrap();

            let Some(mut limit) = BackoffLimit::set(&socket, Duration::from_millis(1500)) else {
                return assert!(getsockopt(&socket, BackoffMax).is_err());
            };
            assert_eq!(getsockopt(&socket, BackoffMax), Ok(1500));

            let deadline = Instant::now() + Duration::from_secs(10);
            let mut follow_until = |wanted: (bool, u32)| {
                while (limit.follow_window(&socket).unwrap(), getsockopt(&socket, BackoffMax).unwrap()) != wanted {
                    assert!(Instant::now() < deadline, "never {wanted:?}");
                    std::thread::yield_now();
                }
            };

            socket.set_nonblocking(true).unwrap();
            let written = std::iter::from_fn(|| (&socket).write(&[0; 4096]).ok()).sum();
            follow_until((true, BACKOFF_MS_MAX));

            peer.read_exact(&mut vec![0; written]).unwrap();
            follow_until((false, 1500));
        }
    }
}
