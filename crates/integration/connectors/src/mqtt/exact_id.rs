//! Tests a login with a client id whose session may hold messages.

use super::connection::{ConnectOptions, Connection};
use crate::context::Context;
use rollcall_resources::integration::ConnectorError;

/// For settings without a session. An interval of 0 would delete an existing one.
const SESSION_EXPIRY_S: u32 = 7 * 24 * 3_600;

/// Keeps an existing session, acknowledges none of its messages, and sets no will. It uses no fallback, so that
/// both connections reach the same session.
pub(super) async fn check(mut options: ConnectOptions, context: &Context) -> Result<(), ConnectorError> {
    options.settings.notification = None;
    options.session_expiry_s = options.session_expiry_s.or(Some(SESSION_EXPIRY_S));

    let had_session = Connection::open_url(&options, context).await?.peer.session_present;
    if !had_session {
        // Deletes the new session, because a source that resumes one skips the retained messages.
        options.session_expiry_s = None;
        Connection::open_url(&options, context).await?;
    }

    Ok(())
}
