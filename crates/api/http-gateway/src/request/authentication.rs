//! Authenticates HTTP requests on all listeners, by the `Authorization` header or the client certificate.

use crate::{
    config::Dependencies,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{bearer, client_certificate::PeerCertificate, last_login::LastLogin, parameters::query_client_id},
    route::Route,
};
use actix_http::{
    Request,
    header::{AUTHORIZATION, HeaderValue},
};
use rollcall_cluster::BlockKind;
use rollcall_contracts::{Account, AuthError, PermissionRequest, Role, SourceAddress};
use rollcall_resources::sso::{JWT_BYTES_MAX, JWT_TOO_LARGE};
use rollcall_types::{CLIENT_ID_BYTES_MAX, ClientId};
use std::{net::Ipv4Addr, pin::pin, sync::Arc};

/// The value of `decided_by` in a [`rollcall_contracts::Explanation`] when a block rule made the decision.
const BLOCK_RULE: &str = "block_rule";

/// Authenticates a request that changes state, such as a publish. Role `viewer` may make none, whatever the
/// policies allow.
pub(crate) async fn authenticate_writer(
    deps: &Dependencies,
    request: &Request,
    route: Route,
) -> Result<Arc<Account>, Problem> {
    // A route for which no token scope exists accepts no token.
    let is_token = has_bearer(request);
    if is_token && route.scopes().is_empty() {
        return Err(Problem::from(AuthError::Rejected).with_detail("this call accepts no token; log in as a user"));
    }

    let account = authenticate(deps, request).await?;

    // The credentials may be restricted to certain scopes or fleets, which can exclude this route.
    route.check_restriction(&account.restriction)?;

    if is_token && account.role < Role::Operator {
        return Err(Problem::ROLE_TOO_LOW.with_detail("a token needs role operator to publish or to call a device"));
    }

    if account.role == Role::Viewer {
        return Err(
            Problem::ROLE_TOO_LOW.with_detail("role viewer only reads; this call needs role client or operator")
        );
    }

    Ok(account)
}

/// If `problem` reports rejected or expired credentials and the request had a bearer token, replaces the error's text,
/// which mentions a password, with one about the token. Returns any other problem unchanged.
pub fn explain_rejected_token(problem: Problem, request: &Request) -> Problem {
    if !has_bearer(request) {
        return problem;
    }

    let is_rejection = problem == Problem::from(AuthError::Rejected) || problem == Problem::from(AuthError::Expired);
    if !is_rejection {
        return problem;
    }

    let jwt = authorization(request).and_then(|value| bearer::jwt(value.as_bytes()));
    let detail = match jwt {
        Some(jwt) if jwt.len() > JWT_BYTES_MAX => JWT_TOO_LARGE,
        Some(_) => "the JWT was rejected; `rollcall rejections` shows the cause",
        // The token is not a JWT. A token from `rollcall login` is deleted when that sign-in ends, and then cannot be
        // distinguished from a wrong token.
        None => "the token is wrong, expired or revoked; if it is from a sign-in, run `rollcall login` again",
    };
    problem.with_detail(detail)
}

/// Authenticates a request by its bearer token, its user name and password, or its client certificate.
pub async fn authenticate(deps: &Dependencies, request: &Request) -> Result<Arc<Account>, Problem> {
    // A certificate may be valid for only one client id, so its check needs the id that the caller requests.
    let certificate = certificate(request).map(Arc::as_ref);
    let client_id = if certificate.is_some() { requested_client_id(request) } else { None };

    // Protect against cross-site request forgery; see `is_cross_origin_write`.
    let authorization = authorization(request).map(HeaderValue::as_bytes);
    let has_jwt = authorization.is_some_and(|value| is_bearer(value) && bearer::jwt(value).is_some());
    if has_jwt && is_cross_origin_write(request) {
        return Err(Problem::from(AuthError::Rejected).with_detail("a page of another origin cannot write with a JWT"));
    }

    let source = source_address(request);
    authenticate_credentials(deps, authorization, certificate, client_id.as_ref(), source, request.conn_data()).await
}

/// Returns true if a block rule keeps this caller out of the admin port.
///
/// A rule for an address spares administrators, because its author cannot know where they connect from. No rule applies
/// to the holder of the cluster secret, who repairs a lockout.
pub fn is_blocked(deps: &Dependencies, account: &Account, source: SourceAddress) -> bool {
    let explanation = deps.admission.explain(account, &PermissionRequest::connect(None, source));
    if explanation.decided_by != BLOCK_RULE || account.is_secret_holder() {
        return false;
    }

    // Rules for users are evaluated first, so none of them matches if a rule for an address is reported.
    let mut is_for_address = false;
    deps.access.inspect_state(&mut |state| {
        let rule = explanation.rule.as_ref().and_then(|name| state.access().block_rules().get(name));
        is_for_address = rule.is_some_and(|rule| rule.kind == BlockKind::Address);
    });

    !(is_for_address && account.role == Role::Admin && account.restriction.is_unrestricted())
}

pub fn source_address(request: &Request) -> SourceAddress {
    // Only a Unix socket has no peer address, and the gateway opens none.
    request.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.ip().to_canonical())
}

/// Returns the certificate's common name as the client id, if the request authenticates only with a certificate.
pub(crate) fn certificate_client_id(request: &Request) -> Option<&str> {
    let certificate = certificate(request)?;
    if authorization(request).is_some() {
        return None;
    }
    certificate.common_name()
}

/// A copy of a request's credentials, kept to authenticate the reader of a long-lived stream again.
pub(crate) struct Credentials {
    authorization: Option<HeaderValue>,
    certificate: Option<Arc<PeerCertificate>>,
    client_id: Option<ClientId>,
    last_login: LastLogin,
    pub(crate) source: SourceAddress,
}

impl Credentials {
    pub(crate) fn from_request(request: &Request) -> Credentials {
        Credentials {
            authorization: authorization(request).cloned(),
            certificate: certificate(request).cloned(),
            client_id: requested_client_id(request),
            last_login: request.conn_data().cloned().unwrap_or_default(),
            source: source_address(request),
        }
    }

    pub(crate) fn is_token(&self) -> bool {
        self.authorization.as_ref().is_some_and(|value| is_bearer(value.as_bytes()))
    }

    /// Authenticates the stored credentials.
    pub(crate) async fn authenticate(&self, deps: &Dependencies) -> Result<Arc<Account>, Problem> {
        let authorization = self.authorization.as_ref().map(HeaderValue::as_bytes);
        let certificate = self.certificate.as_deref();
        let last_login = Some(&self.last_login);

        authenticate_credentials(deps, authorization, certificate, self.client_id.as_ref(), self.source, last_login)
            .await
    }
}

/// Returns the account for a request's credentials. The `Authorization` header identifies the user if it is present. A
/// client certificate must be valid in any case, but identifies the user only if there is no such header.
async fn authenticate_credentials(
    deps: &Dependencies,
    authorization: Option<&[u8]>,
    certificate: Option<&PeerCertificate>,
    client_id: Option<&ClientId>,
    source: SourceAddress,
    last_login: Option<&LastLogin>,
) -> Result<Arc<Account>, Problem> {
    let mut accepted_certificate = None;
    if let Some(certificate) = certificate {
        accepted_certificate = Some(certificate.accepted_certificate().map_err(certificate_problem)?);

        if authorization.is_none() {
            // The certificate is the only credential. `certificate.authenticate` runs even if the certificate is
            // revoked, because that call publishes the event that reports a rejected certificate. A revocation error
            // takes precedence over its result.
            let login_result = certificate.authenticate(deps, client_id, source).await;
            certificate.check_revocation(deps).map_err(certificate_problem)?;
            return login_result.map_err(certificate_problem);
        }

        certificate.check_revocation(deps).map_err(certificate_problem)?;
    }

    let account = if let Some(value) = authorization
        && is_bearer(value)
    {
        bearer::authenticate(deps, value, source).await?
    } else if let Some(account) = authorization.and_then(|value| cached_login(deps, value, source, last_login)) {
        account
    } else {
        // The password is not cached and may need a slow hash, or the request has no credentials and is anonymous.
        let future = pin!(deps.admission.authenticate_basic(authorization, source));
        let account = InRuntime { runtime: &deps.runtime, future }.await?;
        last_login.inspect(|last| last.record(&account));
        account
    };

    // Policies can refer to the certificate's fields, even if the header has identified the user.
    Ok(account.with_certificate(accepted_certificate))
}

/// Returns the user of a cached password. A guesser must not learn from the cache which password is right.
fn cached_login(
    deps: &Dependencies,
    authorization: &[u8],
    source: SourceAddress,
    last_login: Option<&LastLogin>,
) -> Option<Arc<Account>> {
    let cached = deps.admission.cached_basic(authorization);
    if last_login.is_some_and(|last| last.confirm(cached.as_ref())) {
        return cached;
    }

    let account = cached.filter(|account| !deps.admission.is_guessed(source, &account.username))?;
    last_login.inspect(|last| last.record(&account));
    Some(account)
}

/// Converts the error of a certificate check, and gives a rejection a text that is about certificates.
fn certificate_problem(error: AuthError) -> Problem {
    match error {
        AuthError::Rejected => Problem::from(error).with_detail(
            "the client certificate is missing, untrusted, revoked, inactive or expired, or cannot log in this client",
        ),
        _ => Problem::from(error),
    }
}

fn authorization(request: &Request) -> Option<&HeaderValue> {
    request.head().headers().get(AUTHORIZATION)
}

fn certificate(request: &Request) -> Option<&Arc<PeerCertificate>> {
    request.conn_data()
}

/// Returns the `client_id` query parameter if it is present and valid. It is authorized later.
fn requested_client_id(request: &Request) -> Option<ClientId> {
    query_client_id(request.uri().query(), CLIENT_ID_BYTES_MAX).ok().flatten()
}

/// Returns true if a browser sent a request that changes state from a page of another origin. An authenticating proxy
/// turns its cookie into a JWT even for a form on another site, so that JWT does not prove the user's intent.
fn is_cross_origin_write(request: &Request) -> bool {
    let site = request.head().headers().get("sec-fetch-site").map(HeaderValue::as_bytes);
    !request.method().is_safe() && matches!(site, Some(b"cross-site" | b"same-site"))
}

fn has_bearer(request: &Request) -> bool {
    authorization(request).is_some_and(|value| is_bearer(value.as_bytes()))
}

fn is_bearer(value: &[u8]) -> bool {
    value.get(..7).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer "))
}
