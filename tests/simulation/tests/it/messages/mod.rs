//! Scripted interleavings of clients, messages and faults.

mod delayed_copies;
mod driver_waits;
mod filtered_feeds;
mod forwarding;
mod inbox_patterns;
mod ledger;
mod lookups;
mod losses;
mod pattern_routes;
mod pauses;
mod repetitions;
mod retained_first;
mod retained_order;
mod returns;
mod shared_wills;
mod slow_members;
mod takeovers;
mod unmatched;
mod watches;
mod will_order;
mod will_outages;
mod will_repair;
