//! Validates the claims of a JWT whose signature is verified, and derives the user and its ACL rules. The caller
//! supplies the current time.

use crate::acl::{ACL_ENTRIES_MAX, AclSource, parse_acl};
use crate::{SetupError, Template};
use rollcall_cluster::CredentialRules;
use rollcall_contracts::{Account, PresentedCredentials, Role};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, sync::Arc};

/// The minimum number of seconds by which a token's issue time (`iat`) may lie in the future.
const IAT_LEEWAY_MIN_S: u64 = 60;

/// The rejection reason for an expired token.
pub(crate) const EXPIRED: &str = "the token has expired";

/// The CONNECT field that contains the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenField {
    Password,
    Username,
}

/// The rules for validating and interpreting JWT claims.
#[derive(Clone, Debug)]
pub struct ClaimRules {
    pub(crate) field: TokenField,
    required: Vec<(String, Template)>,
    username_claim: String,
    acl_claim: String,
    leeway_s: u64,
}

impl ClaimRules {
    /// Creates the rules.
    ///
    /// * `required` maps claim names to the values they must have.
    /// * `username_claim` names the claim with the user name. If it is empty, the user name from CONNECT is trusted.
    /// * `acl_claim` names the claim with ACL rules, or is empty.
    /// * `leeway_s` is the allowed clock skew.
    ///
    /// # Errors
    /// Fails if a value has an invalid placeholder, or if the rules cannot determine the user name.
    pub fn new(
        field: TokenField,
        required: &BTreeMap<String, String>,
        username_claim: &str,
        acl_claim: &str,
        leeway_s: u64,
    ) -> Result<Self, SetupError> {
        let required = required.iter().map(|(name, value)| {
            let template =
                Template::parse(value).map_err(|error| SetupError::new(format!("claims.{name}: {error}")))?;
            Ok((name.clone(), template))
        });

        let required = required.collect::<Result<Vec<_>, SetupError>>()?;
        if field == TokenField::Username && username_claim.is_empty() {
            return Err(SetupError::new(
                "a token sent as the user name must identify the user: set username_claim, for example to \"sub\"",
            ));
        }

        if field == TokenField::Username && required.iter().any(|(_, value)| value.uses_username()) {
            return Err(SetupError::new("claims cannot use ${Username} when the token is sent as the user name"));
        }

        let username_claim = username_claim.to_owned();
        let acl_claim = acl_claim.to_owned();
        Ok(ClaimRules { field, required, username_claim, acl_claim, leeway_s })
    }

    /// Validates the claims and returns the user, or the reason for rejection. The signature must already be verified.
    pub(crate) fn validate(
        &self,
        claims: &Map<String, Value>,
        presented: &PresentedCredentials<'_>,
        now_s: u64,
    ) -> Result<Account, String> {
        let expires_at = numeric_date(claims, "exp")?.map(|at| at.saturating_add(self.leeway_s));
        if expires_at.is_some_and(|at| now_s >= at) {
            return Err(EXPIRED.into());
        }

        if numeric_date(claims, "nbf")?.is_some_and(|at| now_s.saturating_add(self.leeway_s) < at) {
            return Err("the token is not valid yet".into());
        }

        if numeric_date(claims, "iat")?.is_some_and(|at| now_s.saturating_add(self.leeway_s.max(IAT_LEEWAY_MIN_S)) < at)
        {
            return Err("the token was issued in the future".into());
        }

        // A token with an audience must be rejected unless the recipient identifies itself with it (RFC 7519, 4.1.3).
        if claims.contains_key("aud") && !self.required.iter().any(|(name, _)| name == "aud") {
            return Err("the token has an `aud` claim but no audience is configured: add `aud=…` to claims".into());
        }

        for (name, value) in &self.required {
            let wanted =
                value.render(presented).ok_or("a required claim refers to a value that the client did not send")?;
            if !claims.get(name).is_some_and(|claim| claim_matches(claim, &wanted)) {
                return Err("a required claim is missing or has the wrong value".into());
            }
        }

        let name = self.resolve_username(claims, presented)?;
        let own_rules = self.acl_rules(claims)?;
        let expires_at_ms = expires_at.map(|at| at.saturating_mul(1000));
        Ok(Account { own_rules, expires_at_ms, ..Account::new(name, Role::Client) })
    }

    /// Returns the user name. The name from CONNECT is used only if a required claim confirms it or `username_claim` is
    /// empty. Otherwise a client could impersonate any user.
    fn resolve_username(
        &self,
        claims: &Map<String, Value>,
        presented: &PresentedCredentials<'_>,
    ) -> Result<String, &'static str> {
        let claimed = claims.get(&self.username_claim).and_then(Value::as_str).filter(|name| !name.is_empty());
        let is_proved =
            || self.username_claim.is_empty() || self.required.iter().any(|(_, value)| value.uses_username());
        match claimed {
            Some(name) => Ok(name.to_owned()),
            None if self.field == TokenField::Password && is_proved() => {
                Ok(presented.username.unwrap_or_default().to_owned())
            }
            None => Err("the token does not identify a user: it needs the claim named by username_claim, or a \
                 required claim with ${Username}"),
        }
    }

    fn acl_rules(&self, claims: &Map<String, Value>) -> Result<Option<Arc<CredentialRules>>, String> {
        let Some(acl) = claims.get(&self.acl_claim).filter(|acl| !acl.is_null()) else { return Ok(None) };
        if acl.as_array().is_some_and(|entries| entries.len() > ACL_ENTRIES_MAX) {
            return Err("the token's ACL has too many entries".into());
        }
        parse_acl(acl.clone(), AclSource::Token)
            .map(Some)
            .map_err(|problem| format!("the token's ACL is invalid: {problem}"))
    }
}

/// Reads a NumericDate claim (RFC 7519, 2) in whole seconds. A value that is not a number makes the token invalid.
pub(crate) fn numeric_date(claims: &Map<String, Value>, name: &str) -> Result<Option<u64>, &'static str> {
    match claims.get(name) {
        None => Ok(None),
        Some(Value::Number(number)) => {
            let whole = number.as_u64().or_else(|| number.as_f64().filter(|at| *at >= 0.0).map(|at| at as u64));
            whole.map(Some).ok_or("a time claim of the token is before 1970")
        }
        Some(_) => Err("a time claim of the token is not a number"),
    }
}

/// Returns true if the claim equals the expected value or is an array that contains it, as `aud` may be.
fn claim_matches(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Array(values) => values.iter().any(|value| value.as_str() == Some(wanted)),
        Value::Number(number) => number.to_string() == wanted,
        Value::Bool(truth) => truth.to_string() == wanted,
        Value::Null | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;
    use std::net::IpAddr;

    const NOW: u64 = 1_800_000_000;

    fn rules(required: &[(&str, &str)], username_claim: &str) -> ClaimRules {
        let required = required.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        ClaimRules::new(TokenField::Password, &required, username_claim, "acl", 10).unwrap()
    }

    fn client() -> PresentedCredentials<'static> {
        let source = IpAddr::from([127, 0, 0, 1]);
        PresentedCredentials {
            client_id: "c-1",
            username: Some("ada"),
            password: None,
            source,
            certificate: None,
            user_properties: &[],
            rejection: None,
        }
    }

    fn account(rules: &ClaimRules, claims: Value) -> Result<Account, String> {
        rules.validate(claims.as_object().unwrap(), &client(), NOW)
    }

    #[test]
    fn time_claims_have_leeway_and_exp_sets_the_login_expiry() {
        let rules = rules(&[], "sub");
        for (claims, holds) in [
            (json!({"sub": "a"}), true),
            (json!({"sub": "a", "exp": NOW + 1, "nbf": NOW - 1, "iat": NOW}), true),
            (json!({"sub": "a", "exp": NOW - 9}), true),
            (json!({"sub": "a", "exp": NOW - 10}), false),
            (json!({"sub": "a", "nbf": NOW + 10}), true),
            (json!({"sub": "a", "nbf": NOW + 11}), false),
            (json!({"sub": "a", "iat": NOW + 60}), true),
            (json!({"sub": "a", "iat": NOW + 61}), false),
            (json!({"sub": "a", "exp": NOW as f64 + 0.5}), true),
            (json!({"sub": "a", "exp": "soon"}), false),
            (json!({"sub": "a", "exp": null}), false),
            (json!({"sub": "a", "nbf": "never"}), false),
            (json!({"sub": "a", "exp": -1}), false),
            (json!({"sub": "a", "exp": u64::MAX}), true),
        ] {
            assert_eq!(account(&rules, claims.clone()).is_ok(), holds, "{claims}");
        }

        let expires = account(&rules, json!({"sub": "a", "exp": NOW + 60})).unwrap().expires_at_ms;
        assert_eq!(expires, Some((NOW + 70) * 1000));
        assert_eq!(account(&rules, json!({"sub": "a"})).unwrap().expires_at_ms, None);
    }

    #[test]
    fn required_claims_are_compared_with_what_the_client_presents() {
        let rules = rules(&[("cid", "${ClientId}"), ("aud", "rollcall"), ("n", "7")], "sub");
        let good = json!({"sub": "a", "cid": "c-1", "aud": ["other", "rollcall"], "n": 7});
        assert!(account(&rules, good.clone()).is_ok());

        for (name, value) in [("cid", json!("c-2")), ("cid", json!({})), ("aud", json!(["x"])), ("n", json!(8))] {
            let mut wrong = good.clone();
            wrong[name] = value;
            assert!(account(&rules, wrong.clone()).is_err(), "{wrong}");
        }

        let mut absent = good;
        absent.as_object_mut().unwrap().remove("cid");
        assert!(account(&rules, absent).is_err());
    }

    #[test]
    fn the_audience_claim_must_match_this_cluster() {
        let token = json!({"sub": "a", "aud": "billing"});
        assert!(account(&rules(&[], "sub"), token.clone()).is_err());
        assert!(account(&rules(&[("aud", "rollcall")], "sub"), token.clone()).is_err());
        assert!(account(&rules(&[("aud", "billing")], "sub"), token).is_ok());
    }

    #[test]
    fn the_username_is_taken_from_or_verified_by_the_token() {
        assert_eq!(account(&rules(&[], "sub"), json!({"sub": "device-1"})).unwrap().username, "device-1");

        // The user name of CONNECT proves nothing by itself.
        for claims in [json!({}), json!({"sub": ""}), json!({"sub": 7})] {
            assert!(account(&rules(&[], "sub"), claims).is_err());
        }

        let proved = rules(&[("name", "${Username}")], "sub");
        assert_eq!(account(&proved, json!({"name": "ada"})).unwrap().username, "ada");
        assert!(account(&proved, json!({"name": "eve"})).is_err());
        assert_eq!(
            account(&rules(&[], ""), json!({})).unwrap().username,
            "ada",
            "taken as it is, where that is wanted"
        );
    }

    #[test]
    fn an_acl_becomes_rules_or_the_token_is_refused() {
        let rules = rules(&[], "sub");
        let acl = json!([{"permission": "allow", "action": "publish", "topic": "a/${clientid}"}]);
        assert!(account(&rules, json!({"sub": "a", "acl": acl})).unwrap().own_rules.is_some());

        let entry = acl[0].clone();
        let many: Vec<Value> = std::iter::repeat_n(entry, ACL_ENTRIES_MAX + 1).collect();
        for wrong in [json!("all"), json!([{"permission": "allow", "action": "publish"}]), json!([{}]), json!(many)] {
            assert!(account(&rules, json!({"sub": "a", "acl": wrong})).is_err(), "{wrong}");
        }
        assert!(account(&rules, json!({"sub": "a", "acl": null})).unwrap().own_rules.is_none());
    }

    #[test]
    fn an_invalid_acl_is_reported_with_its_faulty_rule() {
        let allow = |topic: &str| json!({"permission": "allow", "action": "publish", "topic": topic});
        for (wrong, cause) in [(allow("b+"), "b+"), (json!({}), "field")] {
            let error = account(&rules(&[], "sub"), json!({"sub": "a", "acl": [allow("a"), wrong]})).unwrap_err();
            assert!(error.contains("acl[1]: ") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn rules_that_cannot_work_are_refused() {
        let new = |field, required: &[(&str, &str)], name: &str| {
            let required = required.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            ClaimRules::new(field, &required, name, "acl", 0).map(drop)
        };

        assert!(new(TokenField::Username, &[], "").unwrap_err().to_string().contains("set username_claim"));
        assert!(new(TokenField::Username, &[("n", "${Username}")], "sub").is_err());
        assert!(new(TokenField::Password, &[("n", "${Nobody}")], "sub").unwrap_err().to_string().contains("claims.n"));
        assert!(new(TokenField::Username, &[("n", "${ClientId}")], "sub").is_ok());
    }

    #[test]
    fn the_other_acl_forms_of_emqx_are_accepted() {
        let rule = json!({"permission": "allow", "action": "publish", "topic": "a", "qos": "0,1", "retain": "all"});
        for acl in [json!({"pub": ["a"]}), json!([rule])] {
            assert!(account(&rules(&[], "sub"), json!({"sub": "a", "acl": acl})).unwrap().own_rules.is_some());
        }
    }
}
