//! A shared subscription gives its messages to the members that can take them.

use rollcall_broker::BrokerConfig;
use rollcall_routing::Strategy;
use rollcall_test_simulation::script::{Client, Cluster, Connect, Setup, ensure, passes};
use rollcall_types::QoS::{AtLeastOnce, ExactlyOnce};
use std::collections::BTreeSet;

const WINDOW: u16 = 4;
const JOBS: usize = 300;
/// The jobs that are published before the other nodes know of a full window.
const DETECTION_JOBS_MAX: usize = 15;

/// Returns one worker for each node. The first one acknowledges nothing.
fn workers(c: &mut Cluster, nodes: [u64; 3], session: fn(&str) -> Connect, window: u16) -> Vec<Client> {
    let mut workers = Vec::new();
    for (number, node) in nodes.into_iter().enumerate() {
        let mut connect = session(&format!("worker-{number}"));
        connect.0.receive_maximum = window;

        let worker = c.connect(node, connect);
        c.subscribe(&worker, "$share/workers/jobs", ExactlyOnce);
        workers.push(worker);
    }

    workers[0].limit_acknowledgements(0);
    workers
}

fn publish_jobs(c: &mut Cluster, publisher: &Client, numbers: std::ops::Range<usize>) {
    for number in numbers {
        publisher.publish("jobs", &number.to_string(), if number % 2 == 0 { AtLeastOnce } else { ExactlyOnce });
        c.run(10);
    }
    c.run(500);
}

fn setup(shared_strategy: Strategy) -> Setup {
    Setup { broker: BrokerConfig { shared_strategy, ..BrokerConfig::default() }, ..Setup::default() }
}

#[test]
fn a_member_with_a_full_window_is_passed_over_until_it_has_caught_up() {
    for (strategy, nodes) in [(Strategy::RoundRobin, [3, 4, 5]), (Strategy::Random, [4, 4, 4])] {
        for session in [Connect::clean, Connect::persistent] {
            passes(setup(strategy), |c| {
                let workers = workers(c, nodes, session, WINDOW);
                let publisher = c.connect(5, Connect::clean("gateway"));

                publish_jobs(c, &publisher, 0..JOBS);
                let done = [1, 2].map(|number| workers[number].payloads().len());
                let waiting = JOBS - done[0] - done[1];
                ensure(waiting <= usize::from(WINDOW) + 2 * DETECTION_JOBS_MAX, format!("{waiting} jobs wait"))?;
                ensure(done[0].min(done[1]) > JOBS / 3, format!("the others did {done:?}"))?;

                // A pace covers the last two backlogs. If the worker acknowledged all at once, the stall would be one.
                for _ in 0..=WINDOW {
                    workers[0].limit_acknowledgements(1);
                    c.run(1);
                }

                // The burst is over before its first message could cause a request for the loads.
                workers[0].limit_acknowledgements(usize::MAX);
                c.run(2000);
                for number in JOBS..JOBS + 150 {
                    publisher.publish("jobs", &number.to_string(), AtLeastOnce);
                }
                c.run(2000);

                let recovered = workers[0].payloads().len() - waiting;
                ensure(recovered > 20, format!("the worker got {recovered} further jobs"))?;

                let all: Vec<_> = workers.iter().flat_map(Client::payloads).collect();
                let distinct = BTreeSet::from_iter(&all).len();
                ensure([all.len(), distinct] == [JOBS + 150; 2], format!("{distinct} of {} are distinct", all.len()))
            });
        }
    }
}

#[test]
fn a_slow_member_does_not_fill_a_large_window() {
    passes(Setup::default(), |c| {
        let workers = workers(c, [3, 4, 5], Connect::clean, u16::MAX);
        let publisher = c.connect(5, Connect::clean("gateway"));

        publish_jobs(c, &publisher, 0..JOBS);
        let taken = workers[0].payloads().len();
        ensure(taken <= 16 + DETECTION_JOBS_MAX, format!("the slow worker took {taken} jobs"))
    });
}

#[test]
fn workers_that_acknowledge_in_batches_all_fill_theirs() {
    const BATCH: usize = 60;

    passes(Setup { nodes: 3, ..Setup::default() }, |c| {
        let workers = workers(c, [1, 2, 3], Connect::clean, u16::MAX);
        workers.iter().for_each(|worker| worker.limit_acknowledgements(0));
        let publisher = c.connect(1, Connect::clean("gateway"));

        let mut batches = [0; 3];
        for number in 0..12 * BATCH {
            publisher.publish("jobs", &number.to_string(), AtLeastOnce);
            c.run(12);

            for (worker, done) in workers.iter().zip(&mut batches) {
                if worker.payloads().len() >= (*done + 1) * BATCH {
                    worker.limit_acknowledgements(BATCH);
                    *done += 1;
                }
            }
        }

        ensure(batches.iter().all(|done| *done >= 2), format!("the workers finished {batches:?} batches"))
    });
}

#[test]
fn the_hash_of_a_client_keeps_its_slow_member() {
    passes(setup(Strategy::HashOfClient), |c| {
        let workers = workers(c, [3, 4, 4], Connect::clean, WINDOW);
        let publisher = c.connect(5, Connect::clean("gateway"));
        publish_jobs(c, &publisher, 0..1);
        let Some(chosen) = workers.iter().find(|worker| !worker.payloads().is_empty()) else {
            return Err("no worker got the job".to_owned());
        };

        chosen.limit_acknowledgements(0);
        publish_jobs(c, &publisher, 1..100);
        chosen.limit_acknowledgements(usize::MAX);
        c.within(2000, "all jobs reach one worker", |_| chosen.payloads().len() == 100)
    });
}
