//! Persistent sessions: what was acknowledged for one reaches it, whatever happens to the node that its client was on.

mod backends;
mod changes;
mod deaths;
pub(crate) mod devices;
mod exactly_once;
mod full_queues;
mod kept;
mod measuring;
mod membership;
mod moves;
mod other_clients;
mod overridden_limits;
mod pipelining;
mod subscriptions;
