//! Code that all subcommands share: terminal-safe output, the top-level error type, durations and credential options.

#![forbid(unsafe_code)]

pub mod account;
pub mod duration;
pub mod failure;
pub mod output;
