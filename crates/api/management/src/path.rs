//! Matches a request's path against a route's pattern.

use rollcall_http_gateway::{error_response::Problem, request::client_id_path::percent_decoded};

/// The path prefix of all management endpoints.
pub(crate) const PREFIX: &str = "/api/v1/";

/// The decoded parameters of a path, in order. Those that the pattern lacks are empty.
pub(crate) type PathParameters = [String; 2];

/// Returns the undecoded path parameters, or `None` if the path does not match. A parameter must not be empty.
pub(crate) fn match_path<'p>(pattern: &str, path: &'p str) -> Option<[&'p str; 2]> {
    let mut names = [""; 2];
    let mut free = names.iter_mut();
    let mut segments = path.split('/');
    for wanted in pattern.split('/') {
        let segment = segments.next()?;
        if !wanted.starts_with('{') {
            if segment != wanted {
                return None;
            }
        } else if segment.is_empty() {
            return None;
        } else {
            *free.next()? = segment;
        }
    }

    segments.next().is_none().then_some(names)
}

/// Returns a 404 error if a parameter has an invalid escape or is not UTF-8.
pub(crate) fn decode_parameters(raw: [&str; 2]) -> Result<PathParameters, Problem> {
    let [first, second] = raw.map(|raw| percent_decoded(raw, false).map_err(|_| Problem::NO_SUCH_PATH));
    Ok([first?.into_owned(), second?.into_owned()])
}
