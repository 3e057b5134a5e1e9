//! Parses the long-poll parameters of `…/status?wait=SECONDS&for=online|offline`.

use crate::request::parameters::{BadParameter, Parameters};
use std::time::Duration;

/// Maximum long-poll duration in seconds, chosen to fit within the idle timeouts of proxies.
const WAIT_S_MAX: u64 = 60;

const KNOWN_PARAMETERS: &[&str] = &["wait", "for"];
const WAIT_ERROR: &str = "wait must be a whole number of seconds from 0 to 60";
const FOR_ERROR: &str = "a long poll needs both wait=SECONDS and for=online or for=offline";

/// The client state that a long poll waits for, and its timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LongPoll {
    pub(crate) online: bool,
    pub(crate) timeout: Duration,
}

/// Returns `None` if the request is not a long poll.
pub(crate) fn parse_long_poll(query: Option<&str>) -> Result<Option<LongPoll>, BadParameter> {
    if query.is_none() {
        return Ok(None);
    }

    let parameters = Parameters::parse(query, KNOWN_PARAMETERS, false)?;
    let seconds = parameters.number("wait", 0..=WAIT_S_MAX, WAIT_ERROR)?;
    let online = match parameters.get("for") {
        None => None,
        Some("online") => Some(true),
        Some("offline") => Some(false),
        Some(_) => return Err(BadParameter::Invalid(FOR_ERROR)),
    };

    match (seconds, online) {
        (None, None) => Ok(None),
        (Some(seconds), Some(online)) => Ok(Some(LongPoll { online, timeout: Duration::from_secs(seconds) })),
        _ => Err(BadParameter::Invalid(FOR_ERROR)),
    }
}
