//! Those of a cell who ask: every node in turn until one answers, about one client id or about several at once. All that they
//! hear is written down. What does not belong here: any judgement.

use crate::history::{Op, Outcome};
use crate::workers::{FINISH, HOLDERS, Shared, slot};
use rand::rngs::StdRng;
use rand::seq::index::sample;
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::deadline;
use rollcall_test_cluster::http::{basic, post_json_within, request_within, status_target};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// Client ids in one question of the reader who asks about several.
const KEYS_TOGETHER: usize = 4;
/// An answer to a question.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);

impl Shared {
    /// Asks one node, and writes it down. True when it answered.
    pub fn ask(&self, worker: usize, key: &str, node: usize) -> bool {
        let mut line = self.line(worker, Op::Status, key, node, self.recorder.now());
        let authorization = basic(USER.0, USER.1);
        let headers = [("Authorization", authorization.as_str())];
        let response = request_within(self.http_of(node), "GET", &status_target(key), &headers, ANSWER_WITHIN);
        let end = self.recorder.now();
        match response {
            Ok(response) if response.status == 200 => {
                let number = |name: &str| response.header(name).and_then(|value| value.parse().ok());
                line.outcome = Outcome::Ok;
                line.end_ns = Some(end);
                line.online = match response.body.as_slice() {
                    br#"{"online":true}"# => Some(true),
                    br#"{"online":false}"# => Some(false),
                    other => panic!("not the bytes promised: {other:?}"),
                };

                line.epoch = number("rollcall-epoch");
                line.index = number("rollcall-index");
                line.partition = number("rollcall-partition").and_then(|number| u32::try_from(number).ok());
            }
            Ok(response) => {
                line.outcome = Outcome::Refused;
                line.end_ns = Some(end);
                line.reason = Some(response.status.to_string());
            }
            Err(error) => line.reason = Some(error),
        }

        let answered = line.outcome == Outcome::Ok;
        self.recorder.operation(line);
        answered
    }

    /// Asks one node about several in one question, and writes each down as if it had been asked alone: all are answered
    /// as of a moment while the question was under way. True when it answered.
    fn ask_together(&self, worker: usize, keys: &[String], node: usize) -> bool {
        let start = self.recorder.now();
        let authorization = basic(USER.0, USER.1);
        let headers = [("Authorization", authorization.as_str())];
        let body = serde_json::json!({ "client_ids": keys }).to_string();
        let to = self.http_of(node);
        let response = post_json_within(to, "/client-ids/status", &headers, &body, ANSWER_WITHIN);

        let end = self.recorder.now();
        let answers = response.as_ref().ok().filter(|response| response.status == 200).map(|response| {
            let Answers { results } = serde_json::from_slice(&response.body).expect("an answer of the form promised");
            assert!(results.iter().map(|answer| &answer.client_id).eq(keys), "not what was asked: {results:?}");
            results
        });

        for (place, key) in keys.iter().enumerate() {
            let mut line = self.line(worker, Op::Status, key, node, start);
            line.end_ns = response.is_ok().then_some(end);
            match (&answers, &response) {
                (Some(answers), _) => {
                    let answer = &answers[place];
                    line.outcome = Outcome::Ok;
                    line.online = Some(answer.online);
                    line.epoch = answer.epoch;
                    line.index = Some(answer.index);
                    line.partition = Some(answer.partition);
                }
                (None, Ok(refusal)) => {
                    line.outcome = Outcome::Refused;
                    line.reason = Some(refusal.status.to_string());
                }
                (None, Err(error)) => line.reason = Some(error.clone()),
            }

            self.recorder.operation(line);
        }

        answers.is_some()
    }
}

/// The answer of a batch.
#[derive(Deserialize)]
struct Answers {
    results: Vec<BatchAnswer>,
}

#[derive(Deserialize, Debug)]
struct BatchAnswer {
    client_id: String,
    online: bool,
    epoch: Option<u64>,
    partition: u32,
    index: u64,
}

/// Asks about the client ids in use, each question at a node at random, then at the others until one answers. The first
/// reader asks about several at once.
pub(crate) fn read(shared: &Shared, worker: usize, mut random: StdRng) {
    while shared.phase() != FINISH {
        let count = if worker == HOLDERS { KEYS_TOGETHER } else { 1 };
        let places: BTreeSet<usize> = sample(&mut random, HOLDERS, count).iter().map(slot).collect();
        let keys: Vec<String> = places.into_iter().filter_map(|place| shared.key_to_ask(place)).collect();
        let nodes = shared.node_count();
        let first = shared.random_node(&mut random);

        // Bounded by the number of nodes; the next turn tries again.
        let _answered = (0..nodes).map(|step| (first + step) % nodes).any(|node| match &*keys {
            [] => true,
            [key] => shared.ask(worker, key, node),
            keys => shared.ask_together(worker, keys, node),
        });

        deadline::pause();
    }
}
