//! Scripted interleavings of clients, messages and faults.

mod forwarding;
