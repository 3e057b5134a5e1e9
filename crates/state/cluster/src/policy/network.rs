//! Parses and matches IP addresses and CIDR blocks.

use super::PolicyError;
use ipnet::IpNet;
use std::net::IpAddr;

/// An IPv4 or IPv6 CIDR block. Its host bits are zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Network(IpNet);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Netmask {
    prefix_len: u8,
    v4: bool,
}

impl Netmask {
    /// Returns the network with this mask that contains the address, or `None` if the address family differs.
    pub(super) fn network_of(self, address: IpAddr) -> Option<Network> {
        let address = address.to_canonical();
        if self.v4 != address.is_ipv4() {
            return None;
        }

        Some(Network(IpNet::new(address, self.prefix_len).ok()?.trunc()))
    }
}

impl Network {
    pub(super) fn netmask(self) -> Netmask {
        Netmask { prefix_len: self.0.prefix_len(), v4: self.0.addr().is_ipv4() }
    }

    /// Returns true if every address of the other block is in this one.
    pub(super) fn includes(self, other: Network) -> bool {
        self.0.contains(&other.0)
    }

    /// Parses a CIDR block such as `192.0.2.0/24`, or a single address such as `192.0.2.1`.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        // The library's parser rejects a padded prefix such as `/008`, which a stored policy may have.
        let network = match text.split_once('/') {
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
            Some((_, prefix)) if prefix.starts_with('+') => None,
            Some((address, prefix)) => try_network(address, prefix),
        };

        network.map(|network| Network(network.trunc())).ok_or_else(|| PolicyError::InvalidAddress(text.to_owned()))
    }

    /// Returns true if the address is in the block. An IPv4-mapped IPv6 address is treated as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

fn try_network(address: &str, prefix: &str) -> Option<IpNet> {
    IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_block_may_have_host_bits_and_a_padded_prefix() {
        for text in ["10.1.2.3/8", "10.0.0.0/08", "10.0.0.0/0008"] {
            assert_eq!(Network::parse(text).unwrap(), Network::parse("10.0.0.0/8").unwrap(), "{text}");
        }

        for text in ["10.0.0.0/+8", "10.0.0.0/", "10.0.0.0/33", "::/129", "010.0.0.0/8", "10.0.0.0/8/8"] {
            assert!(Network::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_block_contains_only_addresses_of_its_family() {
        for (block, address, expected) in [
            ("0.0.0.0/0", "::ffff:192.0.2.1", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "192.0.2.1", false),
            ("::ffff:192.0.2.1", "::ffff:192.0.2.1", false),
            ("2001:db8::/32", "2001:db8::1", true),
        ] {
            let block = Network::parse(block).unwrap();
            let address = address.parse().unwrap();

            assert_eq!(block.contains(address), expected, "{block:?} {address}");
            assert_eq!(block.netmask().network_of(address) == Some(block), expected, "{block:?} {address}");
        }
    }
}
