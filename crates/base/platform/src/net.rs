//! Socket options and addresses that differ between operating systems.

use crate::kernel;
use rustix::{io::Errno, net::sockopt};
use std::{io, os::fd::AsFd};

/// A single lost probe must not drop a connection.
const PROBES_MIN: u32 = 3;
/// Linux accepts no higher count.
const PROBES_MAX: u32 = 127;

/// Returns true if a socket can bind any address of 127.0.0.0/8. macOS has only 127.0.0.1.
#[must_use]
pub fn has_loopback_range() -> bool {
    kernel::is_linux()
}

/// Makes the kernel drop a connection whose peer has acknowledged nothing for this long. Set the keepalive times first:
/// the fallback derives a number of probes from them, and leaves sent data to the system's retransmission timeout.
pub fn set_tcp_timeout(socket: &impl AsFd, timeout_ms: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if kernel::is_linux() {
        return sockopt::set_tcp_user_timeout(socket, timeout_ms).map_err(io::Error::from);
    }
    set_probe_count(socket, timeout_ms)
}

fn set_probe_count(socket: &impl AsFd, timeout_ms: u32) -> io::Result<()> {
    let idle = sockopt::tcp_keepidle(socket)?;
    let interval = sockopt::tcp_keepintvl(socket)?;
    let probes = u128::from(timeout_ms).saturating_sub(idle.as_millis()).div_ceil(interval.as_millis().max(1));
    sockopt::set_tcp_keepcnt(socket, u32::try_from(probes).unwrap_or(PROBES_MAX).clamp(PROBES_MIN, PROBES_MAX))?;
    Ok(())
}

/// Sets the send and the receive buffer to `bytes`, or to less if the system has a lower limit.
pub fn set_buffer_sizes(socket: &impl AsFd, bytes: usize) -> io::Result<()> {
    halve_until_accepted(bytes, |bytes| sockopt::set_socket_recv_buffer_size(socket, bytes))?;
    halve_until_accepted(bytes, |bytes| sockopt::set_socket_send_buffer_size(socket, bytes))
}

/// Linux lowers a size above its limit, but macOS can reject it.
fn halve_until_accepted(mut bytes: usize, mut set: impl FnMut(usize) -> Result<(), Errno>) -> io::Result<()> {
    loop {
        match set(bytes) {
            Err(Errno::NOBUFS) if bytes > 1 => bytes /= 2,
            result => return result.map_err(io::Error::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{net::TcpListener, time::Duration};

    #[test]
    fn the_probes_of_the_fallback_last_as_long_as_the_timeout() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        sockopt::set_tcp_keepidle(&socket, Duration::from_secs(10)).unwrap();
        sockopt::set_tcp_keepintvl(&socket, Duration::from_secs(2)).unwrap();
        for (timeout_ms, probes) in [(30_000, 10), (0, PROBES_MIN), (u32::MAX, PROBES_MAX)] {
            set_probe_count(&socket, timeout_ms).unwrap();
            assert_eq!(sockopt::tcp_keepcnt(&socket).unwrap(), probes);
        }
    }

    #[test]
    fn a_rejected_buffer_size_is_halved() {
        let mut tried = Vec::new();
        let set = |bytes: usize| {
            tried.push(bytes);
            if bytes > 3 { Err(Errno::NOBUFS) } else { Ok(()) }
        };

        halve_until_accepted(8, set).unwrap();
        assert_eq!(tried, [8, 4, 2]);
        assert!(halve_until_accepted(8, |_| Err(Errno::NOBUFS)).is_err());
    }
}
