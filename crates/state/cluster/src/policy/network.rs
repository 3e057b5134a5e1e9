//! Parses and matches IP addresses and CIDR blocks.

use super::PolicyError;
use std::net::IpAddr;

/// An IPv4 or IPv6 CIDR block.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Network {
    bits: u128,
    mask: u128,
    v4: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Netmask {
    mask: u128,
    v4: bool,
}

impl Netmask {
    /// Returns the network with this mask that contains the address, or `None` if the address family differs.
    pub(super) fn network_of(self, address: IpAddr) -> Option<Network> {
        let address = address.to_canonical();
        let Netmask { mask, v4 } = self;
        (v4 == address.is_ipv4()).then(|| Network { bits: bits_of(address).0 & mask, mask, v4 })
    }
}

impl Network {
    pub(super) fn netmask(self) -> Netmask {
        Netmask { mask: self.mask, v4: self.v4 }
    }

    /// Returns true if every address of the other block is in this one.
    pub(super) fn includes(self, other: Network) -> bool {
        self.v4 == other.v4 && self.mask <= other.mask && other.bits & self.mask == self.bits
    }

    /// Parses a CIDR block such as `192.0.2.0/24`, or a single address such as `192.0.2.1`.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        let wrong = || PolicyError::InvalidAddress(text.to_owned());
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };

        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let (bits, width) = bits_of(address);
        let prefix = match prefix {
            Some(digits) if digits.bytes().all(|b| b.is_ascii_digit()) => digits.parse().map_err(|_| wrong())?,
            Some(_) => return Err(wrong()),
            None => width,
        };

        if prefix > width {
            return Err(wrong());
        }

        let mask = u128::MAX.checked_shl(width - prefix).unwrap_or(0);
        Ok(Network { bits: bits & mask, mask, v4: address.is_ipv4() })
    }

    /// Returns true if the address is in the block. An IPv4-mapped IPv6 address is treated as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.netmask().network_of(address) == Some(*self)
    }
}

fn bits_of(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32),
        IpAddr::V6(v6) => (v6.to_bits(), 128),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn contains(block: &str, address: &str) -> bool {
        Network::parse(block).unwrap().contains(address.parse().unwrap())
    }

    #[test]
    fn cidr_blocks_contain_only_addresses_of_their_family() {
        assert!(contains("10.1.0.0/16", "10.1.255.3"));
        assert!(contains("10.1.77.1/16", "10.1.255.3"), "host bits of the block do not matter");
        assert!(!contains("10.1.0.0/16", "10.2.0.1"));
        assert!(contains("10.1.2.3", "10.1.2.3"));
        assert!(!contains("10.1.2.3", "10.1.2.4"));

        assert!(contains("0.0.0.0/0", "203.0.113.9"));
        assert!(!contains("0.0.0.0/0", "2001:db8::1"));
        assert!(contains("::/0", "2001:db8::1"));
        assert!(contains("2001:db8::/32", "2001:db8:ffff::1"));
        assert!(contains("10.0.0.0/8", "::ffff:10.3.4.5"), "a mapped address is an IPv4 address");
    }

    #[test]
    fn an_invalid_cidr_block_is_rejected() {
        for text in ["", "10.0.0.0/33", "10.0.0.0/-1", "10.0.0.0/", "10.0.0.0/+8", "10.0.0", "::/129", "lab.example"] {
            assert_eq!(Network::parse(text), Err(PolicyError::InvalidAddress(text.to_owned())), "{text}");
        }
    }
}
