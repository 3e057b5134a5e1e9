//! Devices that connect, stay, leave in every way, and take their client id over from one another.

use crate::{
    cluster::{
        client::Connect,
        plan::{Ms, Plan},
        socket::{Socket, WILLS},
    },
    world::{World, chance::Chance, journal::Journal},
};
use rollcall_contracts::PresenceStore as _;
use rollcall_types::{ClientId, Message, MessageProperties, QoS, SESSION_NEVER_EXPIRES_S, Will};

/// Shortest and longest wait of a device for CONNACK.
const PATIENCE_MS: (Ms, Ms) = (20, 8000);
/// Longest delay of a will, and longest session that ends, in seconds.
pub(super) const WILL_S_MAX: u64 = 4;
/// Longest time until a node notices that a client has gone without a word.
const UNNOTICED_MS_MAX: Ms = 1500;

/// All devices.
pub(super) struct Devices {
    /// Each with its state, and until when that lasts.
    all: Vec<(ClientId, State, Ms)>,
    /// Sockets whose device has gone, and when their node notices it.
    abandoned: Vec<(Socket, Ms)>,
    chance: Chance,
    journal: Journal,
    sockets: u64,
}

#[derive(Default)]
enum State {
    #[default]
    Idle,
    Connecting(Socket),
    Connected(Socket),
}

impl Devices {
    pub(super) fn new(plan: &Plan, journal: Journal) -> Self {
        let all = (0..plan.devices_per_client).flat_map(|_| plan.client_ids()).map(|id| (id, State::Idle, 0));
        Devices { all: all.collect(), abandoned: Vec::new(), chance: Chance::new(plan.seed, &[6]), journal, sockets: 0 }
    }

    /// Each does what is due.
    pub(super) fn step(&mut self, world: &World, plan: &Plan) {
        let now = world.elapsed();
        self.abandoned.retain(|(_, noticed)| now < *noticed);

        let mut all = std::mem::take(&mut self.all);
        for (client_id, state, until) in &mut all {
            let is_due = now >= *until;
            let mut after = |from, to| now + self.chance.between(from, to);
            (*state, *until) = match std::mem::take(state) {
                State::Idle if is_due => {
                    let until = after(PATIENCE_MS.0, PATIENCE_MS.1);
                    let node = self.chance.between(1, plan.nodes);
                    self.perhaps_kick(world, plan, client_id.clone());
                    (State::Connecting(self.connect(world, node, client_id.clone())), until)
                }
                State::Connecting(socket) if socket.has_connack() => {
                    (State::Connected(socket), after(0, plan.stay_ms_max))
                }
                State::Connecting(socket) | State::Connected(socket) if is_due || socket.is_closed() => {
                    let until = after(0, plan.idle_ms_max);
                    self.leave(socket, now);
                    (State::Idle, until)
                }
                same => (same, *until),
            };
        }

        self.all = all;
    }

    /// A CONNECT with a session and a will as chance decides.
    pub(super) fn connect(&mut self, world: &World, node: u64, client_id: ClientId) -> Socket {
        self.sockets += 1;

        let chance = &mut self.chance;
        let [expiry_s, delay_s] = [(); 2].map(|()| u32::try_from(chance.between(0, WILL_S_MAX)).unwrap());
        let message = Message {
            topic: WILLS.to_owned(),
            payload: self.sockets.to_be_bytes().to_vec(),
            qos: QoS::AtMostOnce,
            retain: false,
            properties: MessageProperties::default(),
        };

        let connect = rollcall_session::Connect {
            clean_start: chance.percent(40),
            keep_alive_s: 60,
            session_expiry_s: chance.one_of(&[SESSION_NEVER_EXPIRES_S, 0, expiry_s, expiry_s]),
            receive_maximum: 10,
            will: chance.percent(50).then(|| Will { message, delay_s: chance.one_of(&[0, delay_s, delay_s]) }),
            ..Connect::clean(client_id.as_str()).0
        };

        Socket::open(world, &self.journal, node, self.sockets, Connect(connect))
    }

    fn leave(&mut self, socket: Socket, now: Ms) {
        match self.chance.below(5) {
            0 | 1 => socket.disconnect(0),
            2 => socket.disconnect(4),
            3 => drop(socket),
            _ => self.abandoned.push((socket, now + self.chance.below(UNNOTICED_MS_MAX))),
        }
    }

    /// Now and then an operator ends the client's connection, by some node.
    fn perhaps_kick(&mut self, world: &World, plan: &Plan, client_id: ClientId) {
        if self.chance.percent(3) {
            world.on(self.chance.between(1, plan.nodes), |node| async move { node.presence().kick(client_id).await });
        }
    }
}
