//! The settings for an HTTP endpoint.

use super::{TargetSettings, TargetUrl, url::Scheme};
use crate::{
    InvalidResource, ResourceWarning,
    integration::{
        Secret, TlsSettings, redaction::redact_url, request_template::RequestTemplate, template::known_variables,
    },
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{
    ToSchema,
    openapi::{ObjectBuilder, Type, schema::SchemaType},
};

const SCHEME: Scheme = ("http", 80, 443);
const TIMEOUT_MS_MIN: u32 = 100;
const TIMEOUT_MS_MAX: u32 = 120_000;
const CONCURRENCY_MAX: u16 = 256;
const HEADERS_MAX: usize = 32;
/// The headers that frame a request or describe its body. The sink also sets all that start with `ce-`.
const RESERVED_HEADERS: [&str; 6] =
    ["connection", "content-length", "content-type", "host", "transfer-encoding", "upgrade"];

/// A content mode of the CloudEvents HTTP binding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HttpMode {
    /// One request per record. The body is the payload, and the attributes are headers.
    #[default]
    Binary,
    /// One request per record. The body is the event in JSON.
    Structured,
    /// The body is a JSON array of events.
    Batch,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpSinkSettings {
    /// The `http://` or `https://` URL that receives POST requests. Its path and query are a template.
    pub url: String,
    /// Certificates for `https://`. By default the public certificate authorities are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// The user for Basic authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The password for Basic authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// A Bearer token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = headers_schema)]
    pub headers: Option<BTreeMap<String, Secret>>,
    /// The CloudEvents content mode.
    #[serde(default)]
    #[schema(default = HttpMode::default)]
    pub mode: HttpMode,
    /// The timeout of one request.
    #[serde(default = "default_timeout_ms")]
    #[schema(minimum = 100, maximum = 120_000, default = default_timeout_ms)]
    pub timeout_ms: u32,
    /// The maximum number of requests in flight per inbox group. Batch mode sends one at a time.
    #[serde(default = "default_concurrency")]
    #[schema(minimum = 1, maximum = 256, default = default_concurrency)]
    pub concurrency: u16,
}

/// The derive macro cannot limit the size of a map or describe its values.
fn headers_schema() -> ObjectBuilder {
    let value = ObjectBuilder::new().schema_type(Type::String).description(Some("A template, or `file:NAME`."));
    ObjectBuilder::new()
        .schema_type(SchemaType::from_iter([Type::Object, Type::Null]))
        .description(Some("Additional request headers. Write-only."))
        .max_properties(Some(HEADERS_MAX))
        .additional_properties(Some(value))
}

fn default_timeout_ms() -> u32 {
    10_000
}

fn default_concurrency() -> u16 {
    8
}

impl HttpSinkSettings {
    pub fn target(&self) -> Result<TargetUrl, InvalidResource> {
        TargetUrl::parse(&self.url, SCHEME)
    }

    fn validate_credentials(&self) -> Result<(), InvalidResource> {
        if self.username.as_ref().is_some_and(|name| name.contains(':')) {
            return Err(InvalidResource::new("username", "must not contain a colon"));
        }

        if let Some(password) = &self.password {
            password.validate("password")?;
            if self.username.is_none() {
                return Err(InvalidResource::new("password", "needs a username; set password to null to remove it"));
            }
        }

        if let Some(token) = &self.token {
            validate_header_value("token", token)?;
            if self.username.is_some() {
                return Err(InvalidResource::new("token", "cannot be combined with username; set one of them to null"));
            }
        }

        Ok(())
    }

    fn validate_headers(&self) -> Result<(), InvalidResource> {
        let Some(headers) = &self.headers else { return Ok(()) };
        if headers.len() > HEADERS_MAX {
            return Err(InvalidResource::new("headers", format!("must not have more than {HEADERS_MAX} entries")));
        }

        for (name, value) in headers {
            // An invalid name is not quoted: it may be a whole header line, with its secret.
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
                return Err(InvalidResource::new("headers", "a name must consist of letters, digits, -, _ and ."));
            }

            let field = format!("headers.{name}");
            let name = name.to_ascii_lowercase();
            if name.starts_with("ce-") || RESERVED_HEADERS.contains(&name.as_str()) {
                return Err(InvalidResource::new(field, "the sink sets this header itself"));
            }

            if name == "authorization" && (self.username.is_some() || self.token.is_some()) {
                return Err(InvalidResource::new(field, "cannot be combined with username or token"));
            }

            validate_header_value(&field, value)?;
        }

        Ok(())
    }
}

fn validate_header_value(field: &str, value: &Secret) -> Result<(), InvalidResource> {
    if value.0.contains(char::is_control) {
        return Err(InvalidResource::new(field, "must not contain line breaks or other control characters"));
    }
    value.validate(field)
}

impl TargetSettings for HttpSinkSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        self.target()?.validate_tls(self.tls.as_ref(), SCHEME)?;
        self.validate_credentials()?;
        self.validate_headers()?;

        if !(TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            return Err(InvalidResource::new(
                "timeout_ms",
                format!("must be from {TIMEOUT_MS_MIN} to {TIMEOUT_MS_MAX}"),
            ));
        }

        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(InvalidResource::new("concurrency", format!("must be from 1 to {CONCURRENCY_MAX}")));
        }

        Ok(())
    }

    fn warnings(&self) -> Vec<ResourceWarning> {
        let message = format!("a ${{…}} is not a variable, and is sent as it is; {}", known_variables());
        let template = RequestTemplate::parse(self);
        let fields = template.fields_with_unknown_variables();
        let splits_batches = self.mode == HttpMode::Batch && template.variables().next().is_some();
        let advice = "a batch ends wherever the url or a header changes; if that is frequent, use structured";
        let batches = splits_batches.then(|| ResourceWarning::new("small_batches", "mode", advice));

        fields
            .into_iter()
            .map(|field| ResourceWarning::new("literal_placeholder", field, &message))
            .chain(batches)
            .collect()
    }

    fn endpoint(&self) -> String {
        let Ok(url) = self.target() else { return String::new() };
        redact_url(&format!("{}://{}{}", if url.tls { "https" } else { "http" }, url.address(), url.path))
    }
}
