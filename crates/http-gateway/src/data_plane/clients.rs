//! `GET /clients`: lists clients in id order, with filters and pagination. The management API uses the same code.

use crate::{
    data_plane::{presence::ClientView, worker::Worker},
    error_response::Problem,
    in_runtime::InRuntime,
    request::{
        body, cursor,
        parameters::{BadParameter, Parameters},
    },
    response::json,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{ClientsPage, ClientsQuestion, ListedClient, StatusError};
use rollcall_presence::PagePlace;
use rollcall_types::{ClusterTime, NodeName};
use serde::Serialize;
use std::{
    pin::pin,
    time::{Duration, Instant},
};

/// Default page size.
const LIMIT_DEFAULT: u64 = 100;
/// Maximum page size.
const LIMIT_MAX: u64 = 1000;
/// How long to scan for the first matching client before returning an empty page with a cursor.
const LOOKED_ON_FOR: Duration = Duration::from_secs(2);

const KNOWN: &[&str] = &["client_id", "prefix", "node", "username", "online", "since", "limit", "cursor"];
/// The management API has no `client_id` parameter, because it does not check the permission to connect.
const KNOWN_TO_MANAGERS: &[&str] = &["prefix", "node", "username", "online", "since", "limit", "cursor"];
const UNKNOWN_TO_MANAGERS: &str =
    "unknown query parameter; valid parameters are prefix, node, username, online, since, limit and cursor";

#[derive(Serialize)]
struct Page<'a> {
    clients: Vec<Listed<'a>>,
    cursor: Option<String>,
}

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    client: ClientView<'a>,
    partition: u16,
    index: u64,
}

impl<'a> Listed<'a> {
    fn of(listed: &'a ListedClient) -> Self {
        let ListedClient { client, partition, index } = listed;
        Listed { client: ClientView::of(client), partition: partition.0, index: index.0 }
    }
}

impl Worker {
    pub(crate) async fn clients(&self, request: &mut Request) -> Result<Response<Bytes>, Problem> {
        body::ignore(request).await?;
        self.admit_to_all(request).await?;
        let parameters = Parameters::of(request.uri().query(), KNOWN, true)?;
        let question = self.question(&parameters)?;
        self.parts.admission.charge(1)?;
        self.page(question).await
    }

    /// Lists clients for the management API, which has already authorized the caller and charges no quota.
    pub(crate) async fn clients_for_manager(&self, query: Option<&str>) -> Result<Response<Bytes>, Problem> {
        let parameters = Parameters::of(query, KNOWN_TO_MANAGERS, true).map_err(|error| match error {
            BadParameter::Unknown => BadParameter::Value(UNKNOWN_TO_MANAGERS),
            other => other,
        })?;
        self.page(self.question(&parameters)?).await
    }

    fn question(&self, parameters: &Parameters<'_>) -> Result<ClientsQuestion, Problem> {
        let mut question = question(parameters)?;
        if let Some(text) = parameters.get("cursor") {
            let place = cursor::read(&self.cluster, &question, text).map_err(|_| Problem::BAD_CURSOR)?;
            question.from = Some(place);
        }
        if let Some(node) = &question.node {
            let members = self.parts.membership.members();
            match members.iter().any(|member| member.name == *node) {
                true => {}
                // A starting node has no member list yet. Report 503 instead of an unknown node.
                false if members.is_empty() => return Err(Problem::from(StatusError::NotReady)),
                false => return Err(Problem::UNKNOWN_NODE_PARAMETER),
            }
        }
        Ok(question)
    }

    async fn page(&self, question: ClientsQuestion) -> Result<Response<Bytes>, Problem> {
        let _permit = self.lists.take().ok_or(Problem::TOO_MANY_LISTS)?;
        let until = Instant::now() + LOOKED_ON_FOR;
        let mut asked = question.clone();
        // With a selective filter, a scan may find no match. Keep scanning to avoid returning an empty page.
        let ClientsPage { clients, next } = loop {
            let future = pin!(self.parts.questions.clients(asked.clone()));
            let page = InRuntime { runtime: &self.parts.runtime, future }.await?;
            match &page.next {
                Some(behind) if page.clients.is_empty() && Instant::now() < until => {
                    asked.from = Some(PagePlace { after: behind.as_str().to_owned(), and_all_it_begins: false });
                }
                _ => break page,
            }
        };
        let cursor = next.map(|behind| cursor::written(&self.cluster, &question, &behind));
        Ok(json(StatusCode::OK, &Page { clients: clients.iter().map(Listed::of).collect(), cursor }))
    }
}

/// Parses all parameters except the cursor.
fn question(parameters: &Parameters<'_>) -> Result<ClientsQuestion, BadParameter> {
    let limit = parameters.number("limit", 1..=LIMIT_MAX, "limit must be an integer from 1 to 1000")?;
    let since = parameters.number("since", 0..=u64::MAX, "since must be a Unix time in milliseconds")?;
    let online = match parameters.get("online") {
        None => None,
        Some("true") => Some(true),
        Some("false") => Some(false),
        Some(_) => return Err(BadParameter::Value("online must be true or false")),
    };
    Ok(ClientsQuestion {
        prefix: parameters.get("prefix").unwrap_or_default().to_owned(),
        node: parameters.get("node").map(|name| NodeName(name.to_owned())),
        username: parameters.get("username").map(str::to_owned),
        online,
        since: since.map(ClusterTime),
        from: None,
        limit: usize::try_from(limit.unwrap_or(LIMIT_DEFAULT)).unwrap_or(usize::MAX),
    })
}
