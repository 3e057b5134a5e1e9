//! The ways in which a broker can be broken: each spoils one behaviour, packet by packet.

use rollcall_client::mqtt::{Packet, Version, kind, packet, properties};

/// Properties, in words and as bytes.
pub type Given = (&'static str, &'static [u8]);
/// No properties at all.
pub const NONE: Given = ("no properties", &[]);

/// One broken behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Breakage {
    /// Never ends a connection, and never says that it would.
    NeverCloses,
    /// Takes every CONNECT, whatever it says.
    Accepts,
    /// Never sends packets of this type.
    Silent(u8),
    /// Ends the connection instead of sending a packet of this type.
    ClosesInsteadOf(u8),
    /// Sends packets of this type twice.
    Doubles(u8),
    /// Sends each two packets of this type in the wrong order.
    Swaps(u8),
    /// Turns flags round in the first byte of packets of this type.
    Turns(u8, u8),
    /// Turns bits round in packets of this type, at this place behind the remaining length.
    TurnsAt(u8, usize, u8),
    /// Turns the lowest bit of the last byte of packets of this type.
    SpoilsEnd(u8),
    /// Misreads flags in the first byte of packets of this type.
    Misreads(u8, u8),
    /// Misreads bits of packets of this type, at this place behind the remaining length.
    MisreadsAt(u8, usize, u8),
    /// Misreads the last byte of packets of this type.
    MisreadsEnd(u8, u8),
    /// Takes one byte for another in packets of this type.
    Mistakes(u8, u8, u8),
    /// Pays no attention to packets of this type.
    Ignores(u8),
    /// Pays no attention to packets of this type that have one of these flags.
    IgnoresWith(u8, u8),
    /// Takes packets of this type to have these properties alone.
    Assumes(u8, Given),
    /// Sends packets of this type with these properties alone.
    Gives(u8, Given),
    /// Publishes an empty will to the topic that is the client id, for clients that have none.
    InventsWills,
    /// WebSocket: takes text for binary data.
    TakesText,
    /// WebSocket: takes no notice of frames that are not one whole packet.
    WholeFramesOnly,
    /// WebSocket: names another sub-protocol.
    OtherSubprotocol,
    /// Takes every CONNECT for one without a clean session.
    NeverClean,
    /// Answers UNSUBSCRIBE, and does nothing.
    KeepsSubscriptions,
}

impl Breakage {
    /// As the page writes it: what the broken broker does.
    #[must_use]
    pub fn says(self) -> String {
        let name = |kind: u8| NAMES[usize::from(kind & 15)];
        match self {
            Breakage::NeverCloses => "never closes a connection".to_owned(),
            Breakage::Accepts => "accepts every CONNECT".to_owned(),
            Breakage::Silent(kind) => format!("never sends {}", name(kind)),
            Breakage::ClosesInsteadOf(kind) => format!("closes the connection instead of sending {}", name(kind)),
            Breakage::Doubles(kind) => format!("sends each {} twice", name(kind)),
            Breakage::Swaps(kind) => format!("swaps each pair of {} packets", name(kind)),
            Breakage::Turns(kind, mask) => format!("sends {} with flags {mask:#06b} flipped", name(kind)),
            Breakage::TurnsAt(kind, place, mask) => {
                format!("sends {} with bits {mask:#04x} of byte {place} flipped", name(kind))
            }
            Breakage::SpoilsEnd(kind) => format!("sends {} with a wrong last byte", name(kind)),
            Breakage::Misreads(kind, mask) => format!("misreads flags {mask:#06b} of {}", name(kind)),
            Breakage::MisreadsAt(kind, place, mask) => {
                format!("misreads bits {mask:#04x} of byte {place} of {}", name(kind))
            }
            Breakage::MisreadsEnd(kind, mask) => {
                format!("misreads bits {mask:#04x} of the last byte of {}", name(kind))
            }
            Breakage::Mistakes(kind, from, to) => {
                format!("reads `{}` as `{}` in {}", from.escape_ascii(), to.escape_ascii(), name(kind))
            }
            Breakage::Ignores(kind) => format!("ignores {}", name(kind)),
            Breakage::IgnoresWith(kind, mask) => {
                format!("ignores {} with flags {mask:#06b}", name(kind))
            }
            Breakage::Assumes(kind, (words, _)) => format!("treats each {} as having {words}", name(kind)),
            Breakage::Gives(kind, (words, _)) => format!("sends each {} with {words}", name(kind)),
            Breakage::InventsWills => "publishes wills for clients without one".to_owned(),
            Breakage::TakesText => "accepts text frames as binary".to_owned(),
            Breakage::WholeFramesOnly => "assumes one packet per frame".to_owned(),
            Breakage::OtherSubprotocol => "selects another sub-protocol".to_owned(),
            Breakage::NeverClean => "never starts a clean session".to_owned(),
            Breakage::KeepsSubscriptions => "acknowledges UNSUBSCRIBE but keeps delivering".to_owned(),
        }
    }
}

const NAMES: [&str; 16] = [
    "type 0",
    "CONNECT",
    "CONNACK",
    "PUBLISH",
    "PUBACK",
    "PUBREC",
    "PUBREL",
    "PUBCOMP",
    "SUBSCRIBE",
    "SUBACK",
    "UNSUBSCRIBE",
    "UNSUBACK",
    "PINGREQ",
    "PINGRESP",
    "DISCONNECT",
    "AUTH",
];

/// What becomes of a packet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It goes on, as these bytes; none if it is dropped.
    On(Vec<u8>),
    /// It is answered with these bytes and goes no further.
    Answered(Vec<u8>),
    /// The client's connection ends.
    Closed,
}

/// The memory of a broken broker about one connection.
#[derive(Default)]
pub(crate) struct Spoiler {
    held: Option<Vec<u8>>,
}

impl Spoiler {
    /// A packet on its way to the client.
    pub(crate) fn for_client(&mut self, breakage: Breakage, version: Version, mut sent: Packet) -> Fate {
        let own = sent.kind();
        match breakage {
            Breakage::NeverCloses if own == kind::DISCONNECT => return Fate::On(Vec::new()),
            Breakage::Accepts if matches!(own, kind::CONNACK | kind::DISCONNECT) => return Fate::On(Vec::new()),
            Breakage::Silent(kind) if kind == own => return Fate::On(Vec::new()),
            Breakage::ClosesInsteadOf(kind) if kind == own => return Fate::Closed,
            Breakage::Doubles(kind) if kind == own => return Fate::On(bytes(&sent).repeat(2)),
            Breakage::Swaps(kind) if kind == own => {
                return Fate::On(match self.held.take() {
                    Some(earlier) => [bytes(&sent), earlier].concat(),
                    None => {
                        self.held = Some(bytes(&sent));
                        Vec::new()
                    }
                });
            }
            Breakage::Turns(kind, mask) if kind == own => sent.first ^= mask,
            Breakage::TurnsAt(kind, place, mask) if kind == own => {
                if version == Version::V5 && place == sent.body.len() {
                    // A reason code of 0 may be left out.
                    sent.body.push(0);
                }
                turn(sent.body.get_mut(place), mask);
            }
            Breakage::Gives(kind, (_, list)) if kind == own => properties::put(&mut sent, list),
            Breakage::SpoilsEnd(kind) if kind == own => turn(sent.body.last_mut(), 1),
            _ => {}
        }

        Fate::On(bytes(&sent))
    }

    /// A packet on its way to the broker.
    pub(crate) fn for_broker(&mut self, breakage: Breakage, version: Version, mut asked: Packet) -> Fate {
        let own = asked.kind();
        match breakage {
            Breakage::Accepts if own == kind::CONNECT => {
                return Fate::Answered(if version == Version::V5 {
                    vec![0x20, 3, 0, 0, 0]
                } else {
                    vec![0x20, 2, 0, 0]
                });
            }
            Breakage::Ignores(kind) if kind == own => return Fate::On(Vec::new()),
            Breakage::IgnoresWith(kind, mask) if kind == own && asked.first & mask != 0 => return Fate::On(Vec::new()),
            Breakage::Assumes(kind, (_, list)) if kind == own => properties::put(&mut asked, list),
            Breakage::InventsWills if own == kind::CONNECT => invent_will(&mut asked),
            Breakage::KeepsSubscriptions if own == kind::UNSUBSCRIBE => {
                let id = asked.id().to_be_bytes();
                let rest: &[u8] = if version == Version::V5 { &[0, 0] } else { &[] };
                return Fate::Answered(packet(0xB0, &[&id, rest].concat()));
            }
            Breakage::NeverClean if own == kind::CONNECT => {
                // The flags are behind the name of four bytes and the level.
                asked.body.iter_mut().skip(7).take(1).for_each(|flags| *flags &= !0x02);
            }
            Breakage::Misreads(kind, mask) if kind == own => asked.first ^= mask,
            Breakage::MisreadsAt(kind, place, mask) if kind == own => turn(asked.body.get_mut(place), mask),
            Breakage::MisreadsEnd(kind, mask) if kind == own => turn(asked.body.last_mut(), mask),
            Breakage::Mistakes(kind, from, to) if kind == own => {
                asked.body.iter_mut().filter(|byte| **byte == from).for_each(|byte| *byte = to);
            }
            _ => {}
        }

        Fate::On(bytes(&asked))
    }
}

fn bytes(sent: &Packet) -> Vec<u8> {
    packet(sent.first, &sent.body)
}

/// For MQTT 3, where the client id begins behind ten bytes.
fn invent_will(connect: &mut Packet) {
    let Some(&[flags, _, _, high, low]) = connect.body.get(7..12) else { return };
    let end = 12 + usize::from(u16::from_be_bytes([high, low]));
    if let (0, Some(id)) = (flags & 0x04, connect.body.get(10..end).map(<[u8]>::to_vec)) {
        connect.body[7] |= 0x04;
        connect.body.splice(end..end, [id.as_slice(), &[0, 0]].concat());
    }
}

fn turn(byte: Option<&mut u8>, mask: u8) {
    if let Some(byte) = byte {
        *byte ^= mask;
    }
}

#[cfg(test)]
mod tests {
    use super::{Breakage, Fate, Spoiler};
    use rollcall_client::mqtt::Packet;
    use rollcall_client::mqtt::{Version, kind};

    #[test]
    fn only_the_named_packet_type_is_corrupted() {
        let ping = Packet { first: 0xD0, body: Vec::new() };
        let suback = Packet { first: 0x90, body: vec![0, 1, 0] };
        let mut spoiler = Spoiler::default();
        let mut fate = |breakage, packet: &Packet| spoiler.for_client(breakage, Version::V311, packet.clone());
        assert_eq!(fate(Breakage::Silent(kind::SUBACK), &suback), Fate::On(Vec::new()));
        assert_eq!(fate(Breakage::Silent(kind::SUBACK), &ping), Fate::On(vec![0xD0, 0]));
        assert_eq!(fate(Breakage::TurnsAt(kind::SUBACK, 1, 2), &suback), Fate::On(vec![0x90, 3, 0, 3, 0]));

        assert_eq!(fate(Breakage::Doubles(kind::PINGRESP), &ping), Fate::On(vec![0xD0, 0, 0xD0, 0]));
        assert_eq!(fate(Breakage::ClosesInsteadOf(kind::PINGRESP), &ping), Fate::Closed);
        assert_eq!(fate(Breakage::Swaps(kind::SUBACK), &suback), Fate::On(Vec::new()));
        assert_eq!(
            fate(Breakage::Swaps(kind::SUBACK), &Packet { first: 0x90, body: vec![0, 2, 0] }),
            Fate::On(vec![0x90, 3, 0, 2, 0, 0x90, 3, 0, 1, 0])
        );
    }
}
