//! CONNECT, with every field open to be set wrongly.

use super::packet::{Version, packet, property_list, text};

/// A will of a CONNECT.
#[derive(Clone, Debug)]
pub struct Will {
    /// Topic.
    pub topic: Vec<u8>,
    /// Payload.
    pub payload: Vec<u8>,
    /// Quality of service, 3 included.
    pub qos: u8,
    /// Retained.
    pub retain: bool,
    /// Properties without their length.
    pub properties: Vec<u8>,
}

/// A CONNECT.
#[derive(Clone, Debug)]
pub struct Connect {
    /// The form of the packet. Name and level do not follow a later change.
    pub version: Version,
    /// Protocol name.
    pub name: Vec<u8>,
    /// Protocol level.
    pub level: u8,
    /// Clean session or clean start.
    pub clean: bool,
    /// Keep-alive in seconds.
    pub keep_alive_s: u16,
    /// Client id.
    pub id: Vec<u8>,
    /// Will.
    pub will: Option<Will>,
    /// User name.
    pub username: Option<Vec<u8>>,
    /// Password.
    pub password: Option<Vec<u8>>,
    /// Properties without their length.
    pub properties: Vec<u8>,
    /// Flags turned round at the end.
    pub wrong_flags: u8,
}

impl Connect {
    /// A clean connection without an account.
    #[must_use]
    pub fn new(version: Version, id: &str) -> Self {
        let (name, level) = match version {
            Version::V31 => ("MQIsdp", 3),
            Version::V311 => ("MQTT", 4),
            Version::V5 => ("MQTT", 5),
        };
        Connect {
            version,
            name: name.into(),
            level,
            clean: true,
            keep_alive_s: 300,
            id: id.as_bytes().to_vec(),
            will: None,
            username: None,
            password: None,
            properties: Vec::new(),
            wrong_flags: 0,
        }
    }

    /// The same with an account. A password is only sent with a user name (MQTT-3.1.2-22).
    #[must_use]
    pub fn account(self, username: Option<&str>, password: Option<&str>) -> Self {
        Connect { username: username.map(Into::into), password: username.and(password).map(Into::into), ..self }
    }

    /// The same with another password.
    #[must_use]
    pub fn password(self, password: &str) -> Self {
        Connect { password: Some(password.into()), ..self }
    }

    /// The same with another keep-alive.
    #[must_use]
    pub fn keep_alive(self, keep_alive_s: u16) -> Self {
        Connect { keep_alive_s, ..self }
    }

    /// The client id as text.
    #[must_use]
    pub fn client_id(&self) -> String {
        String::from_utf8_lossy(&self.id).into_owned()
    }

    /// The same with a session that outlives its connection.
    #[must_use]
    pub fn lasting(mut self, clean: bool) -> Self {
        self.clean = clean;
        if self.version == Version::V5 {
            // Session Expiry Interval: two minutes.
            self.properties.extend([0x11, 0, 0, 0, 120]);
        }
        self
    }

    /// The same with a will.
    #[must_use]
    pub fn will(mut self, topic: &str, payload: &str, qos: u8, retain: bool) -> Self {
        let (topic, payload) = (topic.as_bytes().to_vec(), payload.as_bytes().to_vec());
        self.will = Some(Will { topic, payload, qos, retain, properties: Vec::new() });
        self
    }

    /// The same with these properties of its will.
    #[must_use]
    pub fn will_properties(mut self, properties: &[u8]) -> Self {
        self.will.iter_mut().for_each(|will| will.properties.extend(properties));
        self
    }

    /// The same with more properties.
    #[must_use]
    pub fn with(mut self, properties: &[u8]) -> Self {
        self.properties.extend(properties);
        self
    }

    /// The packet.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        let will_flags = self.will.as_ref().map_or(0, |will| 0b100 | will.qos << 3 | u8::from(will.retain) << 5);
        let flags = u8::from(self.clean) << 1
            | will_flags
            | u8::from(self.password.is_some()) << 6
            | u8::from(self.username.is_some()) << 7;
        let mut body = text(&self.name);
        body.extend([self.level, flags ^ self.wrong_flags]);
        body.extend(self.keep_alive_s.to_be_bytes());
        body.extend(property_list(self.version, &self.properties));
        body.extend(text(&self.id));
        if let Some(will) = &self.will {
            body.extend(property_list(self.version, &will.properties));
            body.extend(text(&will.topic));
            body.extend(text(&will.payload));
        }
        for field in [&self.username, &self.password].into_iter().flatten() {
            body.extend(text(field));
        }
        packet(0x10, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_is_as_the_standard_draws_it() {
        let connect = Connect::new(Version::V311, "a").will("w", "x", 1, true);
        let body = [&[0, 4][..], b"MQTT", &[4, 0b0010_1110, 1, 44, 0, 1], b"a", &[0, 1], b"w", &[0, 1], b"x"].concat();
        assert_eq!(connect.bytes(), packet(0x10, &body));
    }
}
