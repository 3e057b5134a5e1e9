//! The kernel's timers that can close a TCP connection.

use rollcall_platform::net::set_tcp_timeout;
use rustix::net::sockopt;
use std::{io, os::fd::AsFd, time::Duration};

/// Idle time before the kernel sends the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of unanswered probes after which the kernel drops the connection.
const KEEPALIVE_PROBES: u32 = 3;
/// How long sent bytes may stay unacknowledged, or the client's window closed, before the kernel drops the connection.
pub(super) const USER_TIMEOUT_MS: u32 = 60_000;
/// Longer than the timeout of any MQTT keep-alive, so a later change of the keep-alive needs no update. Without a user
/// timeout, the kernel would give up retransmitting after about 15 minutes.
pub(super) const BEYOND_KEEP_ALIVE_MS: u32 = (u16::MAX as u32 + 1) * 1500;
/// The interval of the probes that test a client whose packets are not read.
const FAST_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// When the kernel gives up on a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TcpTimeouts {
    /// After about a minute: through unacknowledged bytes while there is data to send, and through probes otherwise.
    Fixed,
    /// Not before the MQTT keep-alive has expired. No probe wakes a sleeping modem.
    Deferred,
    /// When frequent probes have gone unanswered for this long.
    Probing { timeout_ms: u32 },
}

impl TcpTimeouts {
    pub(super) fn apply(self, socket: &impl AsFd) -> io::Result<()> {
        match self {
            TcpTimeouts::Fixed => probe(socket, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, USER_TIMEOUT_MS),
            TcpTimeouts::Probing { timeout_ms } => probe(socket, FAST_PROBE_INTERVAL, FAST_PROBE_INTERVAL, timeout_ms),
            TcpTimeouts::Deferred => {
                sockopt::set_socket_keepalive(socket, false)?;
                set_tcp_timeout(socket, BEYOND_KEEP_ALIVE_MS)
            }
        }
    }
}

/// Limits how long the kernel keeps the unsent bytes of a socket that is about to be closed.
pub(super) fn limit_orphan_lifetime(socket: &impl AsFd) {
    // An error means that the connection has ended already.
    let _ = set_tcp_timeout(socket, USER_TIMEOUT_MS);
}

fn probe(socket: &impl AsFd, idle: Duration, interval: Duration, timeout_ms: u32) -> io::Result<()> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, idle)?;
    sockopt::set_tcp_keepintvl(socket, interval)?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES)?;
    set_tcp_timeout(socket, timeout_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[track_caller]
    fn assert_timers(socket: &TcpListener, probes: Option<(u64, u64)>, user_timeout_ms: u32) {
        let idle = sockopt::tcp_keepidle(socket).unwrap().as_secs();
        let interval = sockopt::tcp_keepintvl(socket).unwrap().as_secs();
        assert_eq!(sockopt::socket_keepalive(socket).unwrap().then_some((idle, interval)), probes);

        #[cfg(target_os = "linux")]
        assert_eq!(sockopt::tcp_user_timeout(socket).unwrap(), user_timeout_ms);
        #[cfg(not(target_os = "linux"))]
        let _ = user_timeout_ms;
    }

    #[test]
    fn each_mode_replaces_the_timers_of_the_previous_one() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();

        TcpTimeouts::Fixed.apply(&socket).unwrap();
        assert_timers(&socket, Some((60, 10)), 60_000);
        assert_eq!(sockopt::tcp_keepcnt(&socket).unwrap(), KEEPALIVE_PROBES);

        TcpTimeouts::Deferred.apply(&socket).unwrap();
        assert_timers(&socket, None, 98_304_000);

        TcpTimeouts::Probing { timeout_ms: 1_800_000 }.apply(&socket).unwrap();
        assert_timers(&socket, Some((1, 1)), 1_800_000);

        TcpTimeouts::Deferred.apply(&socket).unwrap();
        limit_orphan_lifetime(&socket);
        assert_timers(&socket, None, 60_000);
    }
}
