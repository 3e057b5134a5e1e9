//! The checks of a provider's JWT that need no network.

use super::{
    errors::{denied, one_line},
    rules::{ClaimSources, Selection, select},
};
use crate::claims::numeric_date;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, Header, decode_header};
use rollcall_cluster::SignIn;
use rollcall_resources::sso::{
    Claims, Grant, JWT_BYTES_MAX, JWT_TOO_LARGE, SignInError, SsoProvider, find_claim, has_value,
};
use serde_json::Value;
use std::collections::BTreeSet;

const CLOCK_SKEW_S: u64 = 60;
const NAME_BYTES_MAX: usize = 200;
/// OpenID Connect Core, 2.
const SUBJECT_BYTES_MAX: usize = 255;

pub(super) const CLAIM_WITHHELD: &str = "claim_withheld";

fn part(jwt: &str, index: usize) -> Result<Claims, SignInError> {
    if jwt.len() > JWT_BYTES_MAX {
        return Err(denied("bad_token", JWT_TOO_LARGE));
    }

    let text = jwt.split('.').nth(index);
    let fields = text.and_then(|text| serde_json::from_slice::<Claims>(&URL_SAFE_NO_PAD.decode(text).ok()?).ok());
    fields.ok_or_else(|| denied("bad_token", "the token is not a signed JWT"))
}

pub(super) fn unverified_claims(jwt: &str) -> Result<Claims, SignInError> {
    part(jwt, 1)
}

pub(super) fn shown(claims: &Claims, path: &str) -> String {
    find_claim(claims, path).map_or_else(|| "missing".to_owned(), Value::to_string)
}

/// Rejects HMAC, because anyone could sign with a secret from a published key set.
pub(super) fn header(jwt: &str) -> Result<Header, SignInError> {
    let fields = part(jwt, 0)?;
    let algorithm = shown(&fields, "alg");
    if fields.contains_key("crit") {
        return Err(denied("bad_token", "the token's header lists critical extensions"));
    }

    match decode_header(jwt) {
        Ok(header) if !matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) => Ok(header),
        _ => Err(denied("wrong_algorithm", format!("the token's algorithm is {algorithm}; use one such as RS256"))),
    }
}

pub(super) fn check_parties(claims: &Claims, issuer: &str, audiences: &[String]) -> Result<(), SignInError> {
    if claims.get("iss").and_then(Value::as_str) != Some(issuer) {
        return Err(denied("wrong_issuer", format!("the token's issuer is {}, not {issuer:?}", shown(claims, "iss"))));
    }

    if audiences.is_empty() {
        return Err(denied("wrong_audience", "the provider accepts no bearer tokens; set its audiences"));
    }

    if !audiences.iter().any(|audience| has_value(claims, "aud", audience)) {
        let why = format!("the token's audience is {}, and the accepted ones are {audiences:?}", shown(claims, "aud"));
        return Err(denied("wrong_audience", why));
    }

    Ok(())
}

pub(super) fn audiences(claims: &Claims) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match claims.get("aud") {
        Some(Value::Array(values)) => values.iter().map(text).collect(),
        single => single.into_iter().map(text).collect(),
    }
}

/// A device chooses the values of placeholders, so everything from the first to the last one matches any text.
pub(super) fn may_render_as(template: &str, text: &str) -> bool {
    let Some((prefix, rest)) = template.split_once("${") else { return template == text };
    let suffix = rest.rsplit_once('}').map_or("", |(_, suffix)| suffix);
    text.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix))
}

pub(super) fn check_times(claims: &Claims, now_s: u64) -> Result<(), SignInError> {
    let time = |name: &str| numeric_date(claims, name).map_err(|why| denied("bad_token", why));
    let expires_at = time("exp")?.ok_or_else(|| denied("bad_token", "the token has no expiry"))?;
    if now_s >= expires_at.saturating_add(CLOCK_SKEW_S) {
        return Err(denied("token_expired", format!("the token expired {} s ago", now_s - expires_at)));
    }

    let early_s = time("nbf")?.max(time("iat")?).unwrap_or_default().saturating_sub(now_s);
    if early_s > CLOCK_SKEW_S {
        let why = format!("the token becomes valid in {early_s} s; check the clocks of the node and the provider");
        return Err(denied("token_not_yet_valid", why));
    }

    Ok(())
}

/// Applies the provider's rules to verified claims.
pub(super) fn grant(
    provider: &str,
    settings: &SsoProvider,
    claims: &Claims,
    sources: ClaimSources,
) -> Result<Grant, SignInError> {
    let text = |path: &str| find_claim(claims, path).and_then(Value::as_str).filter(|text| !text.is_empty());
    let subject = text("sub").ok_or_else(|| denied("bad_token", "the token has no subject"))?;
    let name = match settings.name_claim.as_deref() {
        None | Some("email") if has_value(claims, "email_verified", "true") => text("email"),
        Some("email") => None,
        Some(path) => text(path),
        None => text("preferred_username"),
    };
    let name = one_line(name.unwrap_or(subject), NAME_BYTES_MAX);

    let withheld = |claim: &str, cause: &str| {
        denied(
            CLAIM_WITHHELD,
            format!("a rule of provider {provider} needs the claim {claim} of {name:?}, but {cause}"),
        )
    };
    let rule = match select(&settings.rules, claims, sources) {
        Selection::Rule(rule) => rule,
        Selection::NoMatch => {
            let why = format!("no rule of provider {provider} matches {name:?}: {}", compared_claims(settings, claims));
            return Err(denied("no_matching_rule", why));
        }
        Selection::LeftOut(claim @ "groups") => {
            return Err(withheld(claim, "the user has too many groups for a token, so use roles"));
        }
        Selection::LeftOut(claim) => return Err(withheld(claim, "the provider left it out; add it to the token")),
        Selection::Refused(claim) => {
            return Err(withheld(claim, "the ID token lacks it and UserInfo returned nothing; add it to the ID token"));
        }
    };

    Ok(Grant {
        person: SignIn { name, provider: provider.to_owned(), subject: one_line(subject, SUBJECT_BYTES_MAX) },
        role: rule.role,
        restriction: rule.restriction(),
        rule_id: settings.rule_id(provider, rule),
        session_s: settings.session_s,
    })
}

/// The rejected person reads this, so it has the token's values and not those of the rules.
fn compared_claims(settings: &SsoProvider, claims: &Claims) -> String {
    let mut paths: BTreeSet<&str> =
        settings.rules.iter().flat_map(|rule| rule.claims.keys()).map(String::as_str).collect();
    if paths.contains("email") {
        paths.insert("email_verified");
    }
    let parts: Vec<String> = paths.into_iter().map(|path| format!("{path} is {}", shown(claims, path))).collect();
    parts.join(", ")
}
