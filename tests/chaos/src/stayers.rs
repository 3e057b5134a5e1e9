//! One client at each home node that never comes back once its connection is over. Holders reconnect at once, which would hide a
//! `true` that outlasts a dead node.

use crate::history::Op;
use crate::holders::Holder;
use crate::workers::{FINISH, PING_EVERY, QUESTIONS_PER_KEY_MAX, RUN, Shared, wait};
use rand::rngs::StdRng;

/// One for each home.
pub(crate) const STAYERS: usize = 3;

/// Holds one connection, and then asks the other nodes about it until the cell comes to rest.
pub(crate) fn stay(shared: &Shared, worker: usize, _: StdRng) {
    let holder = Holder { shared, worker };
    let home = shared.home(worker);
    let key = format!("{}-stayer-{home}", shared.cell);
    let mut held = holder.connect(&key, home, true);
    while let Some(present) = held.take() {
        if shared.phase() == FINISH {
            return holder.close(present, Op::Disconnect);
        }
        wait(PING_EVERY);
        held = holder.keep(present);
    }

    let others = (0..shared.node_count()).filter(|node| *node != home).cycle();
    for (node, _) in others.zip(0..QUESTIONS_PER_KEY_MAX).take_while(|_| shared.phase() == RUN) {
        shared.ask(worker, &key, node);
        wait(PING_EVERY);
    }
}
