//! Serves the web console's static files, compiled in from `crates/api/console/`, at the root of the admin listener.
//!
//! The files contain no cluster data. The page fetches its data from the management API, with the credentials of the
//! signed-in user.

use crate::error_response::{Problem, READ_METHODS};
use actix_http::{
    Method, Request, Response, StatusCode,
    header::{
        CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH,
        LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
    },
};
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::sync::LazyLock;

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";
const TEXT: &str = "text/plain; charset=utf-8";

/// The file served at `/`.
const INDEX_PAGE: &str = "/console/index.html";

/// The target of the menu's link to the manual.
const MANUAL_URL: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/tree/HEAD/docs");

/// Forbids external resources, inline scripts and styles, embedding in frames, and form submission.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Number of SHA-256 bytes in an ETag.
const ETAG_BYTES: usize = 12;

macro_rules! files {
    ($($name:literal $kind:ident),* $(,)?) => {
        &[$((concat!("/console/", $name), $kind, include_str!(concat!("../../console/", $name)))),*]
    };
}

/// The path, content type and content of each file. The index page is served at `/`; see [`respond`].
const FILES: &[(&str, &str, &str)] = files![
    "account.js" SCRIPT,
    "icon.svg" SVG,
    "index.html" HTML,
    "main.js" SCRIPT,
    "navigation.js" SCRIPT,
    "router.js" SCRIPT,
    "search_box.js" SCRIPT,
    "shell.js" SCRIPT,
    "theme.js" SCRIPT,
    "views.js" SCRIPT,
    "api/devices.js" SCRIPT,
    "api/health.js" SCRIPT,
    "api/http.js" SCRIPT,
    "api/json.js" SCRIPT,
    "api/paging.js" SCRIPT,
    "api/permissions.js" SCRIPT,
    "api/polling.js" SCRIPT,
    "api/search.js" SCRIPT,
    "api/session.js" SCRIPT,
    "api/sign_in.js" SCRIPT,
    "api/sso.js" SCRIPT,
    "api/streams.js" SCRIPT,
    "api/tabs.js" SCRIPT,
    "styles/colours.css" CSS,
    "styles/content.css" CSS,
    "styles/controls.css" CSS,
    "styles/layout.css" CSS,
    "ui/bytes.js" SCRIPT,
    "ui/chart.js" SCRIPT,
    "ui/dialog.js" SCRIPT,
    "ui/download.js" SCRIPT,
    "ui/fields.js" SCRIPT,
    "ui/findings.js" SCRIPT,
    "ui/form.js" SCRIPT,
    "ui/format.js" SCRIPT,
    "ui/icons.js" SCRIPT,
    "ui/message.js" SCRIPT,
    "ui/nearest.js" SCRIPT,
    "ui/no_match.js" SCRIPT,
    "ui/outage.js" SCRIPT,
    "ui/parts.js" SCRIPT,
    "ui/preact.js" SCRIPT,
    "ui/sql.js" SCRIPT,
    "ui/state_bar.js" SCRIPT,
    "ui/store.js" SCRIPT,
    "ui/stream_status.js" SCRIPT,
    "ui/table.js" SCRIPT,
    "ui/toast.js" SCRIPT,
    "vendor/hooks.js" SCRIPT,
    "vendor/htm-license.txt" TEXT,
    "vendor/htm.js" SCRIPT,
    "vendor/preact-license.txt" TEXT,
    "vendor/preact.js" SCRIPT,
    "vendor/uplot-license.txt" TEXT,
    "vendor/uplot.css" CSS,
    "vendor/uplot.js" SCRIPT,
    "views/access/authenticators.js" SCRIPT,
    "views/access/block_rules.js" SCRIPT,
    "views/access/certificate_state.js" SCRIPT,
    "views/access/certificates.js" SCRIPT,
    "views/access/client_id_rules.js" SCRIPT,
    "views/access/revocation_lists.js" SCRIPT,
    "views/access/explain.js" SCRIPT,
    "views/access/identities.js" SCRIPT,
    "views/access/policies.js" SCRIPT,
    "views/access/policy_preview.js" SCRIPT,
    "views/access/single_sign_on.js" SCRIPT,
    "views/access/tokens.js" SCRIPT,
    "views/access/users.js" SCRIPT,
    "views/alarm_links.js" SCRIPT,
    "views/alarms.js" SCRIPT,
    "views/clients/bulk.js" SCRIPT,
    "views/clients/call_form.js" SCRIPT,
    "views/clients/client.js" SCRIPT,
    "views/clients/decommission.js" SCRIPT,
    "views/clients/denials.js" SCRIPT,
    "views/clients/device_cards.js" SCRIPT,
    "views/clients/device_summary.js" SCRIPT,
    "views/clients/list.js" SCRIPT,
    "views/clients/never_connected.js" SCRIPT,
    "views/clients/packet_trace.js" SCRIPT,
    "views/clients/session_cards.js" SCRIPT,
    "views/clients/session_removal.js" SCRIPT,
    "views/clients/sessions.js" SCRIPT,
    "views/clients/status.js" SCRIPT,
    "views/clients/timeline.js" SCRIPT,
    "views/cluster/audit.js" SCRIPT,
    "views/cluster/backup.js" SCRIPT,
    "views/cluster/fault_tolerance.js" SCRIPT,
    "views/cluster/listeners.js" SCRIPT,
    "views/cluster/node_resources.js" SCRIPT,
    "views/cluster/nodes.js" SCRIPT,
    "views/cluster/quota.js" SCRIPT,
    "views/cluster/raft.js" SCRIPT,
    "views/cluster/rebalance.js" SCRIPT,
    "views/cluster/settings.js" SCRIPT,
    "views/fleets/alert_cells.js" SCRIPT,
    "views/fleets/alerts.js" SCRIPT,
    "views/fleets/devices.js" SCRIPT,
    "views/fleets/duration_field.js" SCRIPT,
    "views/fleets/fleet.js" SCRIPT,
    "views/fleets/fleet_form.js" SCRIPT,
    "views/fleets/label_counts.js" SCRIPT,
    "views/fleets/import_sheet.js" SCRIPT,
    "views/fleets/list.js" SCRIPT,
    "views/fleets/mutes.js" SCRIPT,
    "views/fleets/past_alerts.js" SCRIPT,
    "views/fleets/roll_call.js" SCRIPT,
    "views/fleets/roll_call_source.js" SCRIPT,
    "views/fleets/rule_form.js" SCRIPT,
    "views/fleets/rules.js" SCRIPT,
    "views/fleets/sheet_tables.js" SCRIPT,
    "views/fleets/sheet_upload.js" SCRIPT,
    "views/fleets/site_counts.js" SCRIPT,
    "views/integration/blocking_records.js" SCRIPT,
    "views/integration/connection_test.js" SCRIPT,
    "views/integration/connectors.js" SCRIPT,
    "views/integration/dead_letters.js" SCRIPT,
    "views/integration/resource_form.js" SCRIPT,
    "views/integration/resources.js" SCRIPT,
    "views/integration/rule_editor.js" SCRIPT,
    "views/integration/rule_templates.js" SCRIPT,
    "views/integration/rules.js" SCRIPT,
    "views/integration/schema_fields.js" SCRIPT,
    "views/integration/sink.js" SCRIPT,
    "views/integration/source.js" SCRIPT,
    "views/integration/statement_field.js" SCRIPT,
    "views/integration/warnings.js" SCRIPT,
    "views/messages/history.js" SCRIPT,
    "views/messages/message_trace.js" SCRIPT,
    "views/messages/publish_form.js" SCRIPT,
    "views/messages/retained.js" SCRIPT,
    "views/messages/routing.js" SCRIPT,
    "views/messages/subscribers.js" SCRIPT,
    "views/messages/subscriptions.js" SCRIPT,
    "views/messages/test_client.js" SCRIPT,
    "views/messages/topic_metrics.js" SCRIPT,
    "views/overview.js" SCRIPT,
    "views/overview/devices.js" SCRIPT,
    "views/overview/sites.js" SCRIPT,
    "views/overview/traffic.js" SCRIPT,
    "views/sign_in.js" SCRIPT,
];

struct StaticFile {
    path: &'static str,
    content_type: HeaderValue,
    etag: HeaderValue,
    text: &'static str,
}

static STATIC_FILES: LazyLock<Vec<StaticFile>> = LazyLock::new(|| {
    let served = |&(path, kind, text): &(&'static str, &'static str, &'static str)| StaticFile {
        path,
        content_type: HeaderValue::from_static(kind),
        etag: compute_etag(text),
        text,
    };
    FILES.iter().map(served).collect()
});

/// Serves a console file. Returns `None` if the path is not a console file.
pub(crate) fn respond(request: &Request) -> Option<Response<Bytes>> {
    let path = match request.path() {
        "/" => INDEX_PAGE,
        // The index page uses links relative to the root, so it is served only at `/`.
        INDEX_PAGE => return None,
        "/console/manual" => return Some(redirect_to_manual()),
        path => path,
    };

    let file = STATIC_FILES.iter().find(|file| file.path == path)?;
    match *request.method() {
        Method::GET | Method::HEAD => {}
        _ => return Some(Problem::method_not_allowed(READ_METHODS).response()),
    }

    let mut response = match matches_if_none_match(request.head().headers(), &file.etag) {
        true => Response::with_body(StatusCode::NOT_MODIFIED, Bytes::new()),
        false => Response::with_body(StatusCode::OK, Bytes::from_static(file.text.as_bytes())),
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, file.content_type.clone());
    headers.insert(ETAG, file.etag.clone());

    for (name, value) in RESPONSE_HEADERS {
        headers.insert(name.clone(), HeaderValue::from_static(value));
    }

    Some(response)
}

fn redirect_to_manual() -> Response<Bytes> {
    let mut response = Response::with_body(StatusCode::SEE_OTHER, Bytes::new());
    response.headers_mut().insert(LOCATION, HeaderValue::from_static(MANUAL_URL));
    response
}

const RESPONSE_HEADERS: &[(HeaderName, &str)] = &[
    // Browsers must revalidate their cached copy each time, so they never show the old console after an upgrade.
    (CACHE_CONTROL, "no-cache"),
    (CONTENT_SECURITY_POLICY, CSP),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
    (REFERRER_POLICY, "no-referrer"),
];

fn matches_if_none_match(headers: &HeaderMap, tag: &HeaderValue) -> bool {
    let known = |value: &HeaderValue| {
        let tags = value.to_str().unwrap_or_default();
        tags.split(',').map(|one| one.trim().trim_start_matches("W/")).any(|one| one == "*" || one.as_bytes() == tag)
    };
    headers.get_all(IF_NONE_MATCH).any(known)
}

fn compute_etag(text: &str) -> HeaderValue {
    let tag = format!("\"{}\"", hex::encode(&Sha256::digest(text.as_bytes())[..ETAG_BYTES]));

    // Quoted hex digits are always a valid header value. The fallback, an empty ETag, would only cause cache misses.
    HeaderValue::from_str(&tag).unwrap_or(HeaderValue::from_static("\"\""))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::{collections::BTreeSet, fs, path::PathBuf};

    /// Longest module of the page, in lines.
    const MODULE_LINES_MAX: usize = 300;

    /// Returns the files that are not vendored.
    fn own_files() -> impl Iterator<Item = &'static (&'static str, &'static str, &'static str)> {
        FILES.iter().filter(|(path, ..)| !path.starts_with("/console/vendor/"))
    }

    fn on_disk(path: &str) -> PathBuf {
        format!("{}/..{path}", env!("CARGO_MANIFEST_DIR")).into()
    }

    fn files_under(path: &str) -> Vec<String> {
        let Ok(entries) = fs::read_dir(on_disk(path)) else { return vec![path.to_owned()] };
        entries.flat_map(|entry| files_under(&format!("{path}/{}", entry.unwrap().file_name().display()))).collect()
    }

    #[test]
    fn each_file_of_the_folder_is_served_and_no_other() {
        let mut there = BTreeSet::from_iter(files_under("/console"));
        let is_for_tools = |path: &str| [".d.ts", "/README.md", "/dprint.json"].iter().any(|end| path.ends_with(end));
        there.retain(|path| !is_for_tools(path));
        let served: BTreeSet<String> = FILES.iter().map(|(path, ..)| (*path).to_owned()).collect();
        assert_eq!(there, served);
    }

    #[test]
    fn each_module_has_resolvable_imports_and_a_header_comment() {
        for (path, _, text) in own_files().filter(|(_, kind, _)| *kind == SCRIPT) {
            assert!(text.starts_with("// "), "{path} does not say what it is for");
            assert!(text.lines().count() <= MODULE_LINES_MAX, "{path} holds more than one thing");

            let imports = text.lines().filter_map(|line| line.split_once(" from \"."));
            for (_, rest) in imports {
                let wanted = format!(".{}", rest.split('"').next().unwrap());
                assert!(on_disk(path).with_file_name(&wanted).is_file(), "{path} imports {wanted}");
            }
        }
    }

    #[test]
    fn each_alarm_links_to_a_page() {
        let links = fs::read_to_string(on_disk("/console/views/alarm_links.js")).unwrap();
        for kind in rollcall_contracts::AlarmKind::ALL {
            assert!(links.contains(&format!("\n  {}: ", kind.name())), "{kind:?} has no link");
        }
    }

    #[test]
    fn the_manual_link_redirects_to_an_absolute_url() {
        let mut request = Request::new();
        request.head_mut().uri = actix_http::Uri::from_static("/console/manual");
        let response = respond(&request).unwrap();
        assert_eq!(response.status(), StatusCode::SEE_OTHER);
        assert!(response.headers().get(LOCATION).unwrap().as_bytes().starts_with(b"https://"));
    }

    #[test]
    fn the_page_complies_with_its_content_security_policy() {
        for (path, kind, text) in own_files() {
            for elsewhere in
                ["https://", "src=\"//", "url(", "@import", "eval(", "InnerHTML", "innerHTML", "insertAdjacentHTML"]
            {
                assert!(!text.contains(elsewhere), "{path} has {elsewhere}");
            }

            if *kind == HTML {
                for inline in ["<style", " style=", " onclick=", "<script>", "javascript:"] {
                    assert!(!text.contains(inline), "{path} has {inline}");
                }
            }
        }
    }
}
