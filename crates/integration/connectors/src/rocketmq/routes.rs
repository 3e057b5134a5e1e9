//! Finds out whether a sink's topics exist, and which type of message they accept.
//!
//! The name server forgets the topics of a broker that is down, so "topic not found" may also mean an outage. A topic
//! counts as unknown only if the sink has never seen it, it stays missing for a while, and another topic has a route.

use super::{
    connection::Connection,
    protocol::{self, code},
};
use futures_util::future::join_all;
use rollcall_resources::integration::ConnectorError;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// Covers the proxy's route cache (20 s) and the interval at which brokers register (30 s).
const MISSING_GRACE: Duration = Duration::from_secs(35);
const ROUTE_MAX_AGE: Duration = Duration::from_secs(30);
const CACHED_TOPICS_MAX: usize = 10_000;
const CONCURRENT_QUERIES_MAX: usize = 32;

#[derive(Clone)]
pub(super) enum Route {
    Normal,
    Fifo,
    /// The reason for rejecting its records.
    Unusable(String),
    /// The user may not use the topic.
    Denied(String),
    /// The topic is missing, possibly only for the moment.
    Unavailable(String),
}

/// Outlives connections.
#[derive(Default)]
pub(super) struct Routes {
    /// The topics that have had a route, with the time when it expires.
    seen: HashMap<String, (Route, Instant)>,
    missing_since: HashMap<String, Instant>,
    last_seen: Option<String>,
}

impl Routes {
    /// Called after a failed request. An outage does not count towards the time that a topic has been missing.
    pub(super) fn invalidate(&mut self) {
        let now = Instant::now();
        self.seen.values_mut().for_each(|(_, expiry)| *expiry = now);
        self.missing_since.clear();
    }

    /// Returns an entry for each name.
    pub(super) async fn resolve<'a>(
        &mut self,
        connection: &Connection,
        names: Vec<&'a str>,
    ) -> Result<HashMap<&'a str, Route>, ConnectorError> {
        if self.seen.len() > CACHED_TOPICS_MAX {
            self.seen.clear();
        }

        if self.missing_since.len() > CACHED_TOPICS_MAX {
            self.missing_since.clear();
        }

        let mut routes = HashMap::new();
        let mut stale = Vec::new();
        let mut missing = Vec::new();
        for name in names {
            match self.seen.get(name) {
                Some((route, expiry)) if Instant::now() < *expiry => drop(routes.insert(name, route.clone())),
                _ => stale.push(name),
            }
        }

        for names in stale.chunks(CONCURRENT_QUERIES_MAX) {
            let results = join_all(names.iter().map(|name| connection.route(name))).await;
            for (&name, result) in names.iter().zip(results) {
                match result {
                    Ok(queues) => drop(routes.insert(name, self.remember(name, &queues))),
                    Err(failure) if failure.code == Some(code::TOPIC_NOT_FOUND) => missing.push(name),
                    Err(failure) if failure.code == Some(code::ILLEGAL_TOPIC) => {
                        routes
                            .insert(name, Route::Unusable(format!("the topic {name} is invalid: {}", failure.detail)));
                    }
                    // The same code stands for invalid credentials, with which a heartbeat fails too.
                    Err(failure)
                        if failure.code == Some(code::UNAUTHORIZED) && connection.heartbeat().await.is_ok() =>
                    {
                        let error = failure.explain(&format!("look up the RocketMQ topic {name}"));
                        routes.insert(name, Route::Denied(error.message));
                    }
                    Err(failure) => return Err(failure.explain(&format!("look up the RocketMQ topic {name}"))),
                }
            }
        }

        if !missing.is_empty() {
            let has_broker = match &self.last_seen {
                Some(other) => connection.route(other).await.is_ok(),
                None => false,
            };
            routes.extend(missing.into_iter().map(|name| (name, self.classify_missing(name, has_broker))));
        }

        Ok(routes)
    }

    fn remember(&mut self, name: &str, queues: &[protocol::MessageQueue]) -> Route {
        let accepts = |kind| queues.iter().any(|queue| queue.accepted_types.contains(&kind));
        let route = if accepts(protocol::TYPE_FIFO) {
            Route::Fifo
        } else if accepts(protocol::TYPE_NORMAL)
            || accepts(protocol::TYPE_UNSPECIFIED)
            || queues.iter().all(|queue| queue.accepted_types.is_empty())
        {
            Route::Normal
        } else {
            Route::Unusable(format!("the RocketMQ topic {name} accepts neither normal nor FIFO messages"))
        };

        self.seen.insert(name.to_owned(), (route.clone(), Instant::now() + ROUTE_MAX_AGE));
        self.missing_since.remove(name);
        self.last_seen = Some(name.to_owned());
        route
    }

    fn classify_missing(&mut self, name: &str, has_broker: bool) -> Route {
        if has_broker && !self.seen.contains_key(name) {
            let since = self.missing_since.entry(name.to_owned()).or_insert_with(Instant::now);
            if since.elapsed() >= MISSING_GRACE {
                return Route::Unusable(format!("the RocketMQ topic {name} does not exist"));
            }
        } else {
            self.missing_since.remove(name);
        }

        Route::Unavailable(format!(
            "the RocketMQ topic {name} has no route. Create it, or check that its brokers are running"
        ))
    }
}
