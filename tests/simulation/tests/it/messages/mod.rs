//! Scripted interleavings of clients, messages and faults.

mod forwarding;
mod inbox_patterns;
mod lookups;
mod watches;
