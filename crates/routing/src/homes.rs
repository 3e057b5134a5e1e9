//! The destinations (nodes and inbox groups) that have members of one shared subscription. A member with an inbox
//! counts at its node for QoS 0 messages, and at its inbox group for QoS 1 and 2.

use crate::{routes::Members, shared::Group};
use rollcall_types::{Home, QoS};

#[derive(Clone, Debug, Default)]
pub(crate) struct Homes {
    qos_0: Group<Home>,
    qos_1_and_2: Group<Home>,
}

impl Homes {
    /// Returns the candidate destinations for a message with this QoS.
    pub(crate) fn at(&self, qos: QoS) -> &Group<Home> {
        if qos == QoS::AtMostOnce { &self.qos_0 } else { &self.qos_1_and_2 }
    }

    pub(crate) fn set(&mut self, home: Home, members: Members) {
        self.qos_1_and_2.set_all(home, members.count, members.away);
        match home {
            Home::Inboxes(_) => {}
            _ if members.away && members.qos_0_only > 0 => self.qos_0.set(home, members.qos_0_only),
            _ => self.qos_0.set_all(home, members.total(), members.away),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.qos_0.is_empty() && self.qos_1_and_2.is_empty()
    }
}
