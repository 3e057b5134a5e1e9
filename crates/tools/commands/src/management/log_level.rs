//! `rollcall log-level`: shows or changes a running node's log level.

use super::{Api, Method, arguments::LogLevelArguments, received::Received};
use rollcall_api_model::{Level, LevelResponse};
use rollcall_terminal::{failure::Failure, output};

/// Sets the log level if one is given, and prints the level in effect.
pub fn log_level(arguments: &LogLevelArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let answer = match &arguments.directives {
        None => api.get("log-level")?,
        Some(directives) => {
            let wanted = Level { directives: directives.clone() };
            let body = serde_json::to_string(&wanted).map_err(|error| Failure::new(error.to_string()))?;
            api.send(Method::Put, "log-level", &[], &body)?
        }
    };

    let Received::<LevelResponse> { body: LevelResponse(level), json } =
        serde_json::from_slice(&answer).map_err(|_| Failure::new("the response is not a log level"))?;
    output::print_result(arguments.api.json, &json, &level.directives)
}
