//! The table of statements. Each module holds the tests of one part of the standards and the rows of both.

mod answers;
pub(crate) mod connection;
mod malformed;
pub(crate) mod messages;
mod unseen;

use crate::numbers::digits;
use crate::statement::Statement;

/// Every statement that is known here, in the order of the standards: 3.1.1 first.
#[must_use]
pub fn all() -> Vec<Statement> {
    let mut all: Vec<Statement> = [
        malformed::ROWS,
        connection::connect::ROWS,
        connection::connect_fields::ROWS,
        connection::authentication::ROWS,
        answers::ROWS,
        messages::alias::ROWS,
        messages::expiry::ROWS,
        messages::exactly_once::ROWS,
        messages::flow::ROWS,
        messages::shared::ROWS,
        connection::websocket::ROWS,
        connection::will::ROWS,
        connection::session::ROWS,
        messages::publish::ROWS,
        messages::retain::ROWS,
        messages::quality::ROWS,
        messages::subscribe::ROWS,
        connection::disconnect::ROWS,
        messages::topics::ROWS,
        unseen::ROWS,
    ]
    .concat();

    all.sort_by_key(|row| (row.version as u8, digits(row.number)));
    all
}
