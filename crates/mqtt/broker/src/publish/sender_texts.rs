//! Shares the user name and the formatted address between the consecutive records of one publisher.

use std::{cell::RefCell, net::IpAddr, sync::Arc};

#[derive(Default)]
struct LastSender {
    username: Arc<str>,
    address: Option<IpAddr>,
    address_text: Arc<str>,
}

thread_local! {
    static LAST: RefCell<LastSender> = RefCell::default();
}

/// Returns the user name and the address of a record. An unknown address is empty.
pub(super) fn of(username: &str, address: Option<IpAddr>) -> (Arc<str>, Arc<str>) {
    LAST.with_borrow_mut(|last| {
        if *last.username != *username {
            last.username = username.into();
        }

        if last.address != address {
            last.address = address;
            last.address_text = address.map(|address| address.to_string()).unwrap_or_default().into();
        }

        (last.username.clone(), last.address_text.clone())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_record_gets_the_texts_of_the_previous_sender() {
        for (username, address) in [("", ""), ("a", "127.0.0.1"), ("a", "::1"), ("b", "::1"), ("b", "::1"), ("", "")] {
            assert_eq!(of(username, address.parse().ok()), (username.into(), address.into()));
        }
    }
}
