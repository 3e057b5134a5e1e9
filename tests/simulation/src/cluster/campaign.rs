//! Many seeds, over as many threads as the machine has.

use crate::{
    cluster::{
        plan::Plan,
        run::{Outcome, run},
    },
    judge::facts::Figures,
};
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
#[derive(Debug, Default)]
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
#[must_use]
pub fn campaign(first: u64, seeds: u64) -> Summary {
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
                    let outcome = run(Plan::new(seed), None);
                    summary.lock().unwrap().add(&outcome);
                }
            });
        }
    });
    let mut summary = summary.into_inner().unwrap();
    summary.took = began.elapsed();
    summary
}

impl Summary {
    fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.simulated += Duration::from_millis(outcome.simulated_ms);
        self.figures = self.figures.plus(outcome.figures);
        if outcome.failure.is_some() {
            self.failures.push(outcome.report());
        }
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
