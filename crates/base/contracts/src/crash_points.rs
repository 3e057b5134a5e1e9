//! Named points at which the process can be made to abort, so that fault tests reach intermediate states that an
//! external kill would miss. Compiled only with the `mutants` feature, which releases do not enable. With
//! `ROLLCALL_CRASH_AT=name:n` in the environment, the process aborts when it reaches the point `name` for the nth time.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

struct CrashPoint {
    name: String,
    /// The process aborts when it has reached the point this many times.
    abort_at_hit: u64,
    hits: AtomicU64,
}

fn configured_point() -> Option<&'static CrashPoint> {
    static CHOSEN: OnceLock<Option<CrashPoint>> = OnceLock::new();
    let read = || parse(&std::env::var("ROLLCALL_CRASH_AT").ok()?);
    CHOSEN.get_or_init(read).as_ref()
}

fn parse(text: &str) -> Option<CrashPoint> {
    let (name, pass) = text.split_once(':')?;
    Some(CrashPoint { name: name.to_owned(), abort_at_hit: pass.parse().ok()?, hits: AtomicU64::new(0) })
}

/// Returns true if a crash point is configured for this process.
#[must_use]
pub fn is_configured() -> bool {
    configured_point().is_some()
}

/// Marks a crash point. Aborts the process if this is the configured point and it has been reached the configured
/// number of times.
pub fn pass(name: &str) {
    let Some(chosen) = configured_point().filter(|chosen| chosen.name == name) else { return };
    if chosen.hits.fetch_add(1, Ordering::SeqCst) + 1 == chosen.abort_at_hit {
        std::process::abort();
    }
}
