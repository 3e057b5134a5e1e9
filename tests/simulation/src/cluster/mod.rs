//! Whole members with devices, under faults that a seed decides.

pub(crate) mod campaign;
mod devices;
mod faults;
pub(crate) mod plan;
mod program;
pub(crate) mod run;
mod socket;
mod subscribers;
mod surroundings;
