//! Builds this node's authenticator chain and its enhanced authentication methods (MQTT 5.0, 4.12) from the
//! configuration.
//!
//! To add an authenticator, implement [`Authenticator`] in its own crate and add it here. To add a method, implement
//! [`EnhancedAuthenticator`] and add it to [`enhanced_methods`].

use crate::{access::devices::ReplicatedDevices, errors::StartError};
use rollcall_admission::{Admission, ChainEntry, ScramSha256};
use rollcall_authenticators::{
    BodyFormat, ClaimRules, DevicePolicy, DeviceSecret, DeviceUsername, FetchedKeys, HmacSecretEncoding,
    HttpAuthenticator, HttpMethod, HttpSettings, IdentitySource, JwksSettings, Jwt, KeySource, LoginDatabase,
    OutagePolicy, OutboundTls, PostgresAuthenticator, PostgresSettings, SetupError, TableLayout, TokenField,
    VerifyingKeys, X509,
};
use rollcall_cluster::CertificateState;
use rollcall_config::{
    self as config, AuthConfig, DeviceSecretConfig, DeviceUsernameFrom, HttpAuthConfig, HttpBodyFormat, HttpWhenDown,
    JwksConfig, JwtAlgorithm, JwtConfig, PostgresAuthConfig, PostgresLayout, Proxies, SecretPair, TokenFrom,
    UsernameFrom, X509Config, X509Devices,
};
use rollcall_contracts::{
    Authenticator, ConfiguredAuthenticator, DeviceIdentities, DeviceRegistry, EnhancedAuthenticator,
};
use rollcall_reload::Reloader;
use std::{collections::BTreeMap, fs, path::Path, sync::Arc, time::Duration};

/// Minimum time between two fetches of a JSON Web Key Set.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the configured enhanced authentication methods. A client that requests any other method is rejected with
/// 0x8C.
pub fn enhanced_methods(
    auth: &AuthConfig,
    admission: &Arc<Admission>,
) -> impl Iterator<Item = Arc<dyn EnhancedAuthenticator>> {
    let scram = auth.authenticators.contains(&config::Authenticator::Scram);
    scram.then(|| Arc::new(ScramSha256::new(Arc::clone(admission))) as Arc<dyn EnhancedAuthenticator>).into_iter()
}

/// The configured authenticators, and the JSON Web Key Sets that must be refreshed for them.
#[derive(Default)]
pub struct Authenticators {
    /// One entry per configured authenticator; `None` for those that need the cluster state.
    prebuilt: Vec<Option<Arc<dyn Authenticator>>>,
    database: Option<LoginDatabase>,
    /// Key sets that a background task must refresh.
    pub remote_key_sets: RemoteKeySets,
}

pub type RemoteKeySets = Vec<Arc<FetchedKeys>>;

impl Authenticators {
    /// Builds the configured authenticators. The metrics recorder must already be installed.
    pub fn from_config(auth: &AuthConfig, proxies: &Proxies) -> Result<Self, StartError> {
        let mut all = Authenticators::default();
        for named in &auth.authenticators {
            let asked: Option<Arc<dyn Authenticator>> = match named {
                config::Authenticator::Users
                | config::Authenticator::Scram
                | config::Authenticator::X509
                | config::Authenticator::DeviceSecret => None,
                config::Authenticator::Jwt => Some(Arc::new(with_section_name("auth.jwt", build_jwt(&auth.jwt))?)),
                config::Authenticator::Http => {
                    Some(Arc::new(with_section_name("auth.http", build_http(&auth.http, proxies))?))
                }
                config::Authenticator::Postgres => {
                    all.database = Some(with_section_name("auth.postgres", build_database(&auth.postgres))?);
                    None
                }
                config::Authenticator::Jwks => {
                    Some(Arc::new(with_section_name("auth.jwks", all.build_jwks(&auth.jwks, proxies))?))
                }
            };
            all.prebuilt.push(asked);
        }

        Ok(all)
    }

    /// Lets the reloader renew the files of `[auth.postgres]`. The other authenticators read theirs only once.
    pub fn watch_files(&self, reloader: &Reloader) {
        if let Some(database) = &self.database {
            database.watch_files(reloader);
        }
    }

    /// Returns the authenticator chain in configured order, and the list for the management API, which also includes
    /// SCRAM.
    pub fn into_chain(
        mut self,
        auth: &AuthConfig,
        admission: &Admission,
        devices: &Arc<ReplicatedDevices>,
        identities: Arc<dyn DeviceIdentities>,
    ) -> (Vec<ChainEntry>, Vec<ConfiguredAuthenticator>) {
        let mut chain = Vec::new();
        let mut shown = Vec::new();
        for (named, read) in auth.authenticators.iter().zip(self.prebuilt) {
            let asked = match named {
                config::Authenticator::X509 => Some(Arc::new(build_x509(&auth.x509, devices)) as _),
                config::Authenticator::DeviceSecret => {
                    Some(Arc::new(build_device_secret(&auth.device_secret, identities.clone())) as _)
                }
                config::Authenticator::Postgres => self.database.take().map(|database| {
                    Arc::new(PostgresAuthenticator::new(database, admission.password_hashing()))
                        as Arc<dyn Authenticator>
                }),
                _ => read,
            };

            shown.push(ConfiguredAuthenticator {
                name: named.name(),
                kind: named.kind(),
                authenticator: asked.clone(),
            });

            // SCRAM is not part of the chain: clients request it by name and run it in AUTH packets.
            if *named != config::Authenticator::Scram {
                chain.push(asked.map_or_else(ChainEntry::users, ChainEntry::external));
            }
        }

        (chain, shown)
    }

    fn build_jwks(&mut self, jwks: &JwksConfig, proxies: &Proxies) -> Result<Jwt, SectionError> {
        let field = token_field(jwks.from);
        let rules = claim_rules(field, &jwks.claims, &jwks.username_claim, &jwks.acl_claim, jwks.leeway_s)?;
        let keys = match (jwks.url.reveal().is_empty(), jwks.inline.reveal().is_empty()) {
            (true, false) => KeySource::Fixed(Arc::new(VerifyingKeys::from_jwks(jwks.inline.reveal().as_bytes())?)),
            (false, true) => {
                let refresh_interval = Duration::from_secs(u64::from(jwks.refresh_s));
                let tls = OutboundTls { authorities: jwks.ca_file.as_deref().map(read_file).transpose()? };
                let fetch = JwksSettings {
                    url: jwks.url.reveal().to_owned(),
                    refresh_interval,
                    min_interval: MIN_FETCH_INTERVAL,
                    tls,
                    proxies: proxies.clone(),
                };

                let fetched = Arc::new(FetchedKeys::new(&fetch)?);
                self.remote_key_sets.push(Arc::clone(&fetched));
                KeySource::Fetched(fetched)
            }
            _ => return Err(SectionError("set exactly one of url and inline".to_owned())),
        };

        Ok(Jwt::new("jwks", keys, rules))
    }
}

/// Builds the configured authenticators and returns the first error. It reads key files but makes no network requests.
pub fn check(auth: &AuthConfig, proxies: &Proxies) -> Result<(), StartError> {
    Authenticators::from_config(auth, proxies).map(drop)
}

/// An error message about one configuration section.
struct SectionError(String);

impl From<SetupError> for SectionError {
    fn from(error: SetupError) -> Self {
        SectionError(error.to_string())
    }
}

fn with_section_name<T>(section: &str, made: Result<T, SectionError>) -> Result<T, StartError> {
    made.map_err(|SectionError(sentence)| StartError::Auth(format!("[{section}]: {sentence}")))
}

fn build_jwt(jwt: &JwtConfig) -> Result<Jwt, SectionError> {
    let field = token_field(jwt.from);
    let rules = claim_rules(field, &jwt.claims, &jwt.username_claim, &jwt.acl_claim, jwt.leeway_s)?;
    let keys = match jwt.algorithm {
        JwtAlgorithm::Hmac => {
            let missing = || SectionError("set secret or secret_file, or choose another algorithm".to_owned());
            let secret = jwt.secret.as_ref().ok_or_else(missing)?;
            let written = if jwt.secret_base64 { HmacSecretEncoding::Base64 } else { HmacSecretEncoding::Plain };
            VerifyingKeys::hmac(secret.reveal(), written)?
        }
        JwtAlgorithm::PublicKey => {
            let path = jwt.public_key_file.as_deref().ok_or_else(|| SectionError("set public_key_file".to_owned()))?;
            VerifyingKeys::public_key(&read_file(path)?)
                .map_err(|e| SectionError(format!("{}: {e}", path.display())))?
        }
    };

    Ok(Jwt::new("jwt", KeySource::Fixed(Arc::new(keys)), rules))
}

fn build_http(http: &HttpAuthConfig, proxies: &Proxies) -> Result<HttpAuthenticator, SectionError> {
    if http.url.reveal().is_empty() {
        return Err(SectionError("set url".to_owned()));
    }

    let settings = HttpSettings {
        method: match http.method {
            config::HttpMethod::Get => HttpMethod::Get,
            config::HttpMethod::Post => HttpMethod::Post,
        },
        url: http.url.reveal().to_owned(),
        headers: parse_pairs("headers", http.headers.iter().map(SecretPair::reveal))?,
        body: parse_pairs("body", http.body.iter().map(SecretPair::reveal))?,
        format: match http.body_format {
            HttpBodyFormat::Json => BodyFormat::Json,
            HttpBodyFormat::Form => BodyFormat::Form,
        },
        user_properties: http.user_properties,
        connect_timeout: Duration::from_secs(u64::from(http.connect_timeout_s)),
        response_timeout: Duration::from_secs(u64::from(http.read_timeout_s)),
        requests_max: http.requests_max as usize,
        outage_policy: match http.when_down {
            HttpWhenDown::Refuse => OutagePolicy::Refuse,
            HttpWhenDown::Ignore => OutagePolicy::Ignore,
        },
        tls: OutboundTls { authorities: http.ca_file.as_deref().map(read_file).transpose()? },
        proxies: proxies.clone(),
    };

    Ok(HttpAuthenticator::new(&settings)?)
}

fn build_database(config: &PostgresAuthConfig) -> Result<LoginDatabase, SectionError> {
    let config = config.clone();
    Ok(LoginDatabase::new(PostgresSettings {
        url: config.url.reveal().to_owned(),
        password: config.password.map(|password| password.reveal().to_owned()),
        password_file: config.password_file,
        ca_file: config.ca_file,
        cert_file: config.cert_file,
        key_file: config.key_file,
        layout: match config.layout {
            PostgresLayout::Emqx5 => TableLayout::Emqx5,
            PostgresLayout::Emqx4 => TableLayout::Emqx4,
            PostgresLayout::Vernemq => TableLayout::Vernemq,
            PostgresLayout::GoAuth => TableLayout::GoAuth,
        },
        mountpoint: config.mountpoint,
        login_query: config.login_query,
        superuser_query: config.superuser_query,
        acl_query: config.acl_query,
        password_hash: config.password_hash,
        deny_unmatched: config.deny_unmatched,
        connections_max: config.connections_max as usize,
        timeout: Duration::from_secs(config.timeout_s.into()),
    })?)
}

fn build_x509(x509: &X509Config, devices: &Arc<ReplicatedDevices>) -> X509 {
    let identity = match x509.username_from {
        UsernameFrom::CommonName => IdentitySource::CommonName,
        UsernameFrom::DistinguishedName => IdentitySource::DistinguishedName,
        UsernameFrom::AlternativeName => IdentitySource::AlternativeName,
    };

    let just_in_time = match x509.devices {
        X509Devices::Any => return X509::new(identity, DevicePolicy::Any(Arc::clone(devices) as _)),
        X509Devices::Registered => None,
        X509Devices::JustInTime => Some(CertificateState::PendingActivation),
        X509Devices::JustInTimeActive => Some(CertificateState::Active),
    };

    X509::new(
        identity,
        DevicePolicy::Registered { registry: Arc::clone(devices) as Arc<dyn DeviceRegistry>, just_in_time },
    )
}

fn build_device_secret(config: &DeviceSecretConfig, identities: Arc<dyn DeviceIdentities>) -> DeviceSecret {
    let username = match config.username_from {
        DeviceUsernameFrom::ClientId => DeviceUsername::ClientId,
        DeviceUsernameFrom::Connect => DeviceUsername::Connect,
    };
    DeviceSecret { identities, username, leeway_s: config.leeway_s.into() }
}

fn token_field(from: TokenFrom) -> TokenField {
    match from {
        TokenFrom::Password => TokenField::Password,
        TokenFrom::Username => TokenField::Username,
    }
}

fn claim_rules(
    field: TokenField,
    claims: &[String],
    username_claim: &str,
    acl_claim: &str,
    leeway_s: u32,
) -> Result<ClaimRules, SectionError> {
    let claims = parse_pairs("claims", claims.iter().map(String::as_str))?.into_iter().collect::<BTreeMap<_, _>>();
    Ok(ClaimRules::new(field, &claims, username_claim, acl_claim, u64::from(leeway_s))?)
}

/// Parses `name=value` strings.
fn parse_pairs<'t>(key: &str, texts: impl Iterator<Item = &'t str>) -> Result<Vec<(String, String)>, SectionError> {
    let pair = |(place, text): (usize, &str)| match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.trim().to_owned())),
        // The error omits the text, which may be a secret.
        _ => Err(SectionError(format!("{key}[{place}] is not of the form name=value"))),
    };
    texts.enumerate().map(pair).collect()
}

fn read_file(path: &Path) -> Result<Vec<u8>, SectionError> {
    fs::read(path).map_err(|error| SectionError(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use config::Authenticator;
    use rollcall_config::Secret;

    fn problem(change: impl FnOnce(&mut AuthConfig)) -> String {
        let mut auth = AuthConfig { authenticators: vec![Authenticator::Users], ..AuthConfig::default() };
        change(&mut auth);
        check(&auth, &Proxies::default()).unwrap_err().to_string()
    }

    #[test]
    fn an_incomplete_authenticator_names_the_missing_setting() {
        for (named, says) in [
            (Authenticator::Jwt, "[auth.jwt]: set secret"),
            (Authenticator::Jwks, "[auth.jwks]: set exactly one of url"),
            (Authenticator::Http, "[auth.http]: set url"),
            (Authenticator::Postgres, "[auth.postgres]: set url"),
        ] {
            let problem = problem(|auth| auth.authenticators.push(named));
            assert!(problem.contains(says), "{problem}");
        }

        let with_secret = |auth: &mut AuthConfig| {
            auth.authenticators.push(Authenticator::Jwt);
            auth.jwt.secret = Some(Secret::new("a secret for tests that is long enough"));
        };

        let problem = problem(|auth| {
            with_secret(auth);
            auth.jwt.claims = vec!["aud".to_owned()];
        });
        assert!(problem.contains("not of the form name=value"), "{problem}");

        let mut auth = AuthConfig::default();
        with_secret(&mut auth);
        check(&auth, &Proxies::default()).unwrap();
    }
}
