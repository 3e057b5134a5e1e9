//! Searches a partition's clients, one bounded step at a time.

use crate::{ClientFilter, ClientSummary, Clients, Record, page::last_change_time};
use rollcall_search::{Matches, Scan, SearchRow, SearchText, Window};
use rollcall_types::{ClientId, ClusterTime, RealTime};
use serde::{Deserialize, Serialize};
use std::{
    net::{IpAddr, SocketAddr},
    ops::Bound,
};

/// A client must match every field that is set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClientSearch {
    pub filter: ClientFilter,
    /// Occurs in the client id or the user name.
    pub text: SearchText,
    /// The first and the last address of a network that contains the last connection's address.
    pub addresses: Option<(IpAddr, IpAddr)>,
    /// Matches clients that last went online or offline before this real (wall-clock) time.
    pub until: Option<ClusterTime>,
    pub sort: ClientSort,
}

/// Ties are sorted by client id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ClientSort {
    #[default]
    ClientId,
    /// Online clients first.
    Status,
    Since,
    Username,
    Address,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FoundClient {
    pub summary: ClientSummary,
    /// The `address:port` of the last connection; empty if it is unknown.
    pub address: String,
}

impl SearchRow for FoundClient {
    fn text_bytes(&self) -> usize {
        self.summary.client_id.as_str().len() + self.summary.username.len()
    }
}

impl ClientSearch {
    fn accepts(&self, client_id: &str, record: &Record, real_time: &RealTime) -> bool {
        self.filter.accepts(record, real_time)
            && self.until.is_none_or(|until| last_change_time(record, real_time) < until)
            && (self.text.occurs_in(client_id) || self.text.occurs_in(record.username()))
            && self.addresses.is_none_or(|(first, last)| ip_of(record).is_some_and(|ip| (first..=last).contains(&ip)))
    }

    fn rank<'a>(&self, client_id: &'a str, record: &'a Record, real_time: &RealTime) -> (u64, &'a str, &'a str) {
        match self.sort {
            ClientSort::ClientId => (0, client_id, ""),
            ClientSort::Status => (u64::from(!record.online()), client_id, ""),
            ClientSort::Since => (last_change_time(record, real_time).0, client_id, ""),
            ClientSort::Username => (0, record.username(), client_id),
            ClientSort::Address => match ip_of(record) {
                Some(IpAddr::V4(ip)) => (u64::from(ip.to_bits()), "", client_id),
                _ => (u64::MAX, record.peer(), client_id),
            },
        }
    }
}

fn ip_of(record: &Record) -> Option<IpAddr> {
    record.peer().parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical())
}

impl Clients<'_> {
    /// Reads the next records after this client id. Also returns the id after which to continue, unless none remain.
    #[must_use]
    pub fn search(
        &self,
        search: &ClientSearch,
        window: &Window,
        after: Option<&ClientId>,
    ) -> (Matches<FoundClient>, Option<ClientId>) {
        let prefix = search.filter.prefix.as_str();
        let start = after.map_or(Bound::Included(prefix), |after| Bound::Excluded(after.as_str()));
        let mut scan = Scan::new(window);
        let mut resume = None;
        for (client_id, record) in self.records.range(start).take_while(|(id, _)| id.as_str().starts_with(prefix)) {
            scan.count_read(client_id.as_str().len() + record.username().len());
            if search.accepts(client_id.as_str(), record, self.real_time) {
                scan.add_match(search.rank(client_id.as_str(), record, self.real_time), (client_id, record));
            }

            if scan.is_exhausted() {
                resume = Some(client_id.clone());
                break;
            }
        }

        let found = scan.finish(|(client_id, record)| FoundClient {
            summary: ClientSummary::from_record(client_id, record, self.real_time),
            address: record.peer().to_owned(),
        });

        (found, resume)
    }
}
