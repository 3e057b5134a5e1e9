//! The rules of single operations and steps. One that returns no outcome is stale. One that is given a place has its first
//! message there.

mod attach;
mod away;
mod deliver;
mod import;
mod overflow;
mod progress;
mod publish;
mod retained;
mod shared;
mod subscribe;
mod take;
mod transfer;
