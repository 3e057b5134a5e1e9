//! Chooses source addresses for loopback connections. Above about 10 000 connections between two addresses, the
//! kernel's search for a free port slows the client down, and the benchmark would measure the client instead of the
//! broker.

use std::net::{IpAddr, Ipv4Addr};

const CONNECTIONS_PER_ADDRESS: u64 = 2_000;
/// Number of source addresses, from 127.1.0.1 to 127.1.249.250. They are reused in a cycle.
const ADDRESS_COUNT: u64 = 250 * 250;

/// Returns the source address for connection `number` if the target is in 127.0.0.0/8. `None` lets the kernel choose.
pub(crate) fn loopback_source(number: u64, target: IpAddr) -> Option<IpAddr> {
    let IpAddr::V4(target) = target else { return None };
    if !target.is_loopback() || !rollcall_platform::net::has_loopback_range() {
        return None;
    }

    let address = number / CONNECTIONS_PER_ADDRESS % ADDRESS_COUNT;
    let third = (address / 250) as u8;
    let fourth = (address % 250) as u8 + 1;
    Some(Ipv4Addr::new(127, 1, third, fourth).into())
}

#[cfg(test)]
mod tests {
    use super::loopback_source;

    #[test]
    fn addresses_change_every_two_thousand_connections_and_only_on_loopback() {
        if !rollcall_test_platforms::linux_provides("other loopback addresses") {
            return;
        }

        let loopback = "127.0.0.1".parse().unwrap();
        let source = |number| loopback_source(number, loopback).unwrap().to_string();
        assert_eq!(source(0), "127.1.0.1");
        assert_eq!(source(1_999), "127.1.0.1");
        assert_eq!(source(2_000), "127.1.0.2");

        assert_eq!(source(2_000 * 250), "127.1.1.1");
        assert_eq!(source(2_000 * 62_499), "127.1.249.250");
        assert_eq!(source(2_000 * 62_500), "127.1.0.1");
        assert_eq!(loopback_source(0, "10.0.0.1".parse().unwrap()), None);
        assert_eq!(loopback_source(0, "::1".parse().unwrap()), None);
    }
}
