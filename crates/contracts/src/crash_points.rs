//! Named points at which the process can be made to abort, so that fault tests reach intermediate states that an
//! external kill would miss. Compiled only with the `mutants` feature, which releases do not enable. The environment
//! variable `ROLLCALL_CRASH_AT` selects a point as `name:passes`.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

struct Chosen {
    name: String,
    /// The process aborts when it has reached the point this many times.
    pass: u64,
    passed: AtomicU64,
}

fn chosen() -> Option<&'static Chosen> {
    static CHOSEN: OnceLock<Option<Chosen>> = OnceLock::new();
    let read = || parse(&std::env::var("ROLLCALL_CRASH_AT").ok()?);
    CHOSEN.get_or_init(read).as_ref()
}

fn parse(text: &str) -> Option<Chosen> {
    let (name, pass) = text.split_once(':')?;
    Some(Chosen { name: name.to_owned(), pass: pass.parse().ok()?, passed: AtomicU64::new(0) })
}

/// Returns true if a crash point is configured for this process.
#[must_use]
pub fn is_chosen() -> bool {
    chosen().is_some()
}

/// Marks a crash point. Aborts the process if this is the configured point and it has been reached the configured
/// number of times.
pub fn pass(name: &str) {
    let Some(chosen) = chosen().filter(|chosen| chosen.name == name) else { return };
    if chosen.passed.fetch_add(1, Ordering::SeqCst) + 1 == chosen.pass {
        std::process::abort();
    }
}
