//! Limits how long TCP waits before it sends unacknowledged data again.
//!
//! The wait doubles up to two minutes, and a packet from the peer does not end it. Data for a modem that has slept would
//! therefore arrive long after the modem has woken.

use std::{io, os::fd::AsFd, time::Duration};

/// Limits the wait to `limit`, or to twice the connection's current timeout on a slow link. Does nothing before Linux 6.15.
pub fn limit_backoff(socket: &impl AsFd, limit: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if crate::kernel::is_linux() {
        return linux::limit_backoff(socket, limit);
    }

    let _ = (socket, limit);
    Ok(())
}

#[cfg(target_os = "linux")]
mod linux {
    use super::{AsFd, Duration, io};
    use nix::{
        errno::Errno,
        getsockopt_impl, libc, setsockopt_impl, sockopt_impl,
        sys::socket::{getsockopt, setsockopt},
    };

    const TCP_RTO_MAX_MS: libc::c_int = 44;
    const BACKOFF_MS_MAX: u32 = 120_000;

    // The start of `tcp_info`, whose length differs between kernels. The third word is the timeout in microseconds.
    sockopt_impl!(InfoStart, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; 3]);
    sockopt_impl!(BackoffMax, Both, libc::IPPROTO_TCP, TCP_RTO_MAX_MS, u32);

    pub(super) fn limit_backoff(socket: &impl AsFd, limit: Duration) -> io::Result<()> {
        let [.., timeout_us] = getsockopt(socket, InfoStart)?;
        let limit = limit.max(2 * Duration::from_micros(timeout_us.into()));
        let limit_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX).min(BACKOFF_MS_MAX);

        match setsockopt(socket, BackoffMax, &limit_ms) {
            Err(Errno::ENOPROTOOPT) => Ok(()),
            result => Ok(result?),
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;
        use std::net::{TcpListener, TcpStream};

        #[test]
        fn a_fast_link_gets_the_limit_if_the_kernel_has_the_option() {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();

            limit_backoff(&socket, Duration::from_millis(1500)).unwrap();

            assert!(matches!(getsockopt(&socket, BackoffMax), Ok(1500) | Err(Errno::ENOPROTOOPT)));
        }
    }
}
