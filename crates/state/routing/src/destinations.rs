//! The nodes and inbox groups that have members of one shared subscription. For a member with an inbox, QoS 0 messages
//! are routed to its node, and QoS 1 and 2 messages to its inbox group.

use crate::{routes::Members, shared::Group};
use rollcall_types::{Destination, QoS};

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupDestinations {
    qos_0: Group<Destination>,
    qos_1_and_2: Group<Destination>,
}

impl GroupDestinations {
    /// Returns the nodes and inbox groups that can receive a message with this QoS for the shared subscription.
    pub(crate) fn for_qos(&self, qos: QoS) -> &Group<Destination> {
        if qos == QoS::AtMostOnce { &self.qos_0 } else { &self.qos_1_and_2 }
    }

    pub(crate) fn set(&mut self, home: Destination, members: Members) {
        self.qos_1_and_2.set_member(home, members.count, members.offline);
        match home {
            Destination::Inboxes(_) => {}
            _ if members.offline && members.qos_0_only > 0 => self.qos_0.set(home, members.qos_0_only),
            _ => self.qos_0.set_member(home, members.total(), members.offline),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.qos_0.is_empty() && self.qos_1_and_2.is_empty()
    }
}
