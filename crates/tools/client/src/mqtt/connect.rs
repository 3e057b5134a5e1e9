//! Builds CONNECT packets. Every field can be set to an invalid value for tests.

use super::packet::{Version, packet, property_list, text};

/// The will message of a CONNECT packet.
#[derive(Clone, Debug)]
pub struct Will {
    pub topic: Vec<u8>,
    pub payload: Vec<u8>,
    /// The QoS level. The invalid value 3 is allowed.
    pub qos: u8,
    pub retain: bool,
    /// The encoded properties, without the length prefix.
    pub properties: Vec<u8>,
}

/// A CONNECT packet.
#[derive(Clone, Debug)]
pub struct Connect {
    /// The protocol version, which determines the packet layout. Changing it later does not update `name` and `level`.
    pub version: Version,
    /// The protocol name.
    pub name: Vec<u8>,
    /// The protocol level.
    pub level: u8,
    /// The Clean Session flag (Clean Start in MQTT 5).
    pub clean: bool,
    pub keep_alive_s: u16,
    /// The client id.
    pub id: Vec<u8>,
    pub will: Option<Will>,
    pub username: Option<Vec<u8>>,
    pub password: Option<Vec<u8>>,
    /// The encoded properties, without the length prefix.
    pub properties: Vec<u8>,
    /// Bits to invert in the connect flags byte, to produce invalid packets.
    pub wrong_flags: u8,
}

impl Connect {
    /// Creates a CONNECT with a clean session and no credentials.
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

    /// Sets the credentials. The password is sent only together with a user name (MQTT-3.1.2-22).
    #[must_use]
    pub fn account(self, username: Option<&str>, password: Option<&str>) -> Self {
        Connect { username: username.map(Into::into), password: username.and(password).map(Into::into), ..self }
    }

    #[must_use]
    pub fn password(self, password: &str) -> Self {
        Connect { password: Some(password.into()), ..self }
    }

    #[must_use]
    pub fn keep_alive(self, keep_alive_s: u16) -> Self {
        Connect { keep_alive_s, ..self }
    }

    #[must_use]
    pub fn client_id(&self) -> String {
        String::from_utf8_lossy(&self.id).into_owned()
    }

    /// Sets the clean flag and, in MQTT 5, a Session Expiry Interval, so that the session can outlive the connection.
    #[must_use]
    pub fn persistent(mut self, clean: bool) -> Self {
        self.clean = clean;
        if self.version == Version::V5 {
            // Session Expiry Interval: two minutes.
            self.properties.extend([0x11, 0, 0, 0, 120]);
        }
        self
    }

    #[must_use]
    pub fn will(mut self, topic: &str, payload: &str, qos: u8, retain: bool) -> Self {
        let topic = topic.as_bytes().to_vec();
        let payload = payload.as_bytes().to_vec();
        self.will = Some(Will { topic, payload, qos, retain, properties: Vec::new() });
        self
    }

    /// Appends encoded properties to the will, if there is one.
    #[must_use]
    pub fn will_properties(mut self, properties: &[u8]) -> Self {
        self.will.iter_mut().for_each(|will| will.properties.extend(properties));
        self
    }

    /// Appends encoded properties.
    #[must_use]
    pub fn with(mut self, properties: &[u8]) -> Self {
        self.properties.extend(properties);
        self
    }

    /// Encodes the packet.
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
    fn connect_encoding_matches_the_specification() {
        let connect = Connect::new(Version::V311, "a").will("w", "x", 1, true);
        let body = [&[0, 4][..], b"MQTT", &[4, 0b0010_1110, 1, 44, 0, 1], b"a", &[0, 1], b"w", &[0, 1], b"x"].concat();
        assert_eq!(connect.bytes(), packet(0x10, &body));
    }
}
