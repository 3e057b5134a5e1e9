//! Parses the address of an MQTT listener.

use crate::port::Port;

const PLAIN_PORT: u16 = 1883;
const TLS_PORT: u16 = 8883;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// A host name or IP address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: bool,
}

impl Address {
    /// Parses `mqtt://host[:port]` or `mqtts://host[:port]`.
    pub(crate) fn parse(url: &str) -> Result<Address, String> {
        if url.contains('@') {
            return Err("the address must not contain credentials; use --user".to_owned());
        }

        let (tls, authority) = match url.split_once("://") {
            Some(("mqtt", rest)) => (false, rest.trim_end_matches('/')),
            Some(("mqtts", rest)) => (true, rest.trim_end_matches('/')),
            _ => return Err(format!("{url:?} must begin with mqtt:// or mqtts://; {}", Port::Mqtt.advice())),
        };

        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| format!("{url:?} has an invalid port"))?),
            None => (authority, if tls { TLS_PORT } else { PLAIN_PORT }),
        };

        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || (bracketed.is_none() && host.contains([':', '/', '[', ']', ' '])) {
            return Err(format!("{url:?} has an invalid host; put an IPv6 address in brackets"));
        }

        Ok(Address { host: bracketed.unwrap_or(host).to_owned(), port, tls })
    }
}

#[cfg(test)]
mod tests {
    use super::Address;

    #[test]
    fn the_scheme_selects_tls_and_the_default_port() {
        for (url, host, port, tls) in [
            ("mqtt://a", "a", 1883, false),
            ("mqtts://a/", "a", 8883, true),
            ("mqtt://[::1]", "::1", 1883, false),
            ("mqtts://[::1]:9", "::1", 9, true),
        ] {
            assert_eq!(Address::parse(url), Ok(Address { host: host.to_owned(), port, tls }));
        }
    }

    #[test]
    fn an_invalid_address_is_explained() {
        for (url, why) in [
            ("http://a:8080", "MQTT port"),
            ("mqtt://a:x", "invalid port"),
            ("mqtt://", "invalid host"),
            ("mqtt://::1", "brackets"),
            ("mqtt://u:p@a", "credentials"),
        ] {
            assert!(Address::parse(url).unwrap_err().contains(why), "{url}");
        }
    }
}
