//! Many seeds, over as many threads as the machine has.

use crate::{cluster::run::Outcome, judge::facts::Figures};
use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// No more failures are reported than this.
const FAILURES_MAX: usize = 5;

/// What many seeds came to.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Summary {
    /// Seeds run.
    pub seeds: u64,
    /// What failed.
    pub failures: Vec<String>,
    /// Simulated time.
    pub simulated: Duration,
    /// Time it took.
    pub took: Duration,
    /// How much was judged.
    pub figures: Figures,
}

/// Runs the seeds from `first` on.
pub fn campaign(first: u64, seeds: u64, run_seed: impl Fn(u64) -> Summary + Sync) -> Summary {
    let began = Instant::now();
    let next = AtomicU64::new(first);
    let summary = Mutex::new(Summary::default());
    let threads = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let full = summary.lock().unwrap().failures.len() >= FAILURES_MAX;
                    if seed >= first.saturating_add(seeds) || full {
                        return;
                    }

                    let result = run_seed(seed);
                    summary.lock().unwrap().add(result);
                }
            });
        }
    });

    let mut summary = summary.into_inner().unwrap();
    summary.took = began.elapsed();
    summary
}

impl Summary {
    #[must_use]
    pub fn of(outcome: &Outcome) -> Self {
        let failures = outcome.failure.iter().map(|_| outcome.report()).collect();
        let simulated = Duration::from_millis(outcome.simulated_ms);
        Summary { seeds: 1, failures, simulated, took: Duration::ZERO, figures: outcome.figures }
    }

    fn add(&mut self, other: Summary) {
        self.seeds += other.seeds;
        self.simulated += other.simulated;
        self.figures = self.figures.plus(other.figures);
        self.failures.extend(other.failures);
    }

    /// A few lines about all of it.
    #[must_use]
    pub fn report(&self) -> String {
        let Figures { answers, connections, takeovers, lost_with_node, wills, messages } = self.figures;
        format!(
            "{} seeds in {:.1} s, {:.0} s simulated; judged: {answers} answers, \
             {connections} connections, {takeovers} takeovers, {lost_with_node} lost with their node, {wills} wills, \
             {messages} messages; {} failures",
            self.seeds,
            self.took.as_secs_f64(),
            self.simulated.as_secs_f64(),
            self.failures.len(),
        )
    }
}
