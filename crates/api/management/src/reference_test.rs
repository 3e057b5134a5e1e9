//! `docs/reference/http.md` against the code: every call that there is with its role, and every code of a refusal with its
//! status.

use crate::{
    resources::role_name,
    routes::table::{fixed_routes, resource_routes},
};
use rollcall_http_gateway::route::{ROUTES, Route};
use rollcall_resources::DynResourceKind;
use std::{collections::BTreeSet, fs, path::Path};

/// Words in code letters that stand beside codes in the tables and are none.
const NO_CODES: [&str; 3] = ["position", "detail", "may_have_happened"];

fn page() -> (String, String) {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/http.md")).unwrap();
    let (data_plane, management) = page.split_once("\n## The management API\n").unwrap();
    (data_plane.to_owned(), management.to_owned())
}

/// The cells of the tables' rows.
fn rows(text: &str) -> impl Iterator<Item = Vec<String>> {
    text.lines().filter(|line| line.starts_with("| ")).map(|line| {
        // An escaped bar is no end of a cell.
        let line = line.replace("\\|", "¦");
        line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()
    })
}

/// What stands between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Method and path of each call in a cell; one without a method has that of the call before. Names in braces are alike.
fn calls(cell: &str) -> Vec<(String, String)> {
    let mut method = "";
    let mut found = Vec::new();
    for call in quoted(cell) {
        let target = match call.split_once(' ') {
            Some((named, target)) => {
                method = named;
                target
            }
            None => call,
        };

        let path = target.split('?').next().unwrap_or_default();
        let path: Vec<&str> = path.split('/').map(|part| if part.starts_with('{') { "{}" } else { part }).collect();
        found.push((method.to_owned(), path.join("/")));
    }

    found
}

#[test]
fn the_page_has_every_call_of_the_data_plane() {
    let (data_plane, _) = page();
    let documented: BTreeSet<Route> = rows(&data_plane)
        .flat_map(|cells| quoted(&cells[0]).map(str::to_owned).collect::<Vec<_>>())
        .filter_map(|call| Route::from_path(call.rsplit(' ').next()?))
        .collect();
    assert_eq!(documented, ROUTES.into_iter().collect());
}

#[test]
fn the_page_has_every_call_of_the_management_api_with_its_role() {
    let (_, management) = page();
    let mut documented = BTreeSet::new();
    for cells in rows(&management).filter(|cells| cells[0].contains(" /")) {
        for (method, path) in calls(&cells[0]) {
            documented.insert((method, path, cells[1].clone()));
        }
    }

    let of_page: BTreeSet<_> = documented.iter().map(|(method, path, _)| (method.clone(), path.clone())).collect();
    let mut served = BTreeSet::new();

    // The page lists the routes of resources once for all kinds.
    let mut of_kind = resource_routes(DynResourceKind::find("sinks").unwrap());
    of_kind.iter_mut().for_each(|route| route.path = route.path.replace("sinks", "{kind}"));

    for route in fixed_routes().iter().chain(&of_kind) {
        let method = route.method.as_str();
        let path = &route.path;
        let role = role_name(route.role);
        let (_, path) = calls(&format!("`{method} /{path}`")).remove(0);
        let roles =
            documented.iter().find(|(m, p, _)| (m.as_str(), p) == (method, &path)).map(|(.., roles)| roles.as_str());
        assert!(roles.is_some_and(|roles| roles.contains(role.as_str())), "{method} {path}: {role}, not {roles:?}");

        served.insert((method.to_owned(), path));
    }
    assert_eq!(of_page, served);
}

/// Statuses and codes as the sources have them: `StatusCode::X, "code"`, and what makes a problem of one status.
fn codes_of(sources: &Path, found: &mut BTreeSet<(u16, String)>) {
    for entry in fs::read_dir(sources).unwrap().map(|entry| entry.unwrap().path()) {
        if entry.is_dir() {
            codes_of(&entry, found);
        } else if entry.extension().is_some_and(|kind| kind == "rs") && !entry.ends_with("reference_test.rs") {
            let text = fs::read_to_string(&entry).unwrap();
            let text = text.split("#[cfg(test)]").next().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
            for (before, status) in MAKERS {
                for rest in text.split(before).skip(1) {
                    let code = rest.trim_start().strip_prefix('"').and_then(|rest| rest.split('"').next());
                    found.extend(code.map(|code| (status, code.to_owned())));
                }
            }
        }
    }
}

const MAKERS: [(&str, u16); 15] = [
    ("StatusCode::BAD_REQUEST,", 400),
    ("StatusCode::UNAUTHORIZED,", 401),
    ("StatusCode::FORBIDDEN,", 403),
    ("StatusCode::NOT_FOUND,", 404),
    ("StatusCode::METHOD_NOT_ALLOWED,", 405),
    ("StatusCode::REQUEST_TIMEOUT,", 408),
    ("StatusCode::CONFLICT,", 409),
    ("StatusCode::GONE,", 410),
    ("StatusCode::PRECONDITION_FAILED,", 412),
    ("StatusCode::PAYLOAD_TOO_LARGE,", 413),
    ("StatusCode::TOO_MANY_REQUESTS,", 429),
    ("unavailable(", 503),
    ("conflict(", 409),
    ("Problem::invalid(", 422),
    ("StatusCode::UNPROCESSABLE_ENTITY,", 422),
];

#[test]
fn the_page_has_every_code_with_its_status_and_no_other() {
    let (data_plane, management) = page();
    let mut documented = BTreeSet::new();
    for cells in [&data_plane, &management].into_iter().flat_map(|text| rows(text)) {
        let statuses: Vec<u16> = cells[0].split(", ").filter_map(|status| status.parse().ok()).collect();
        let is_code = |word: &&str| {
            word.bytes().all(|byte| byte == b'_' || byte.is_ascii_lowercase()) && !NO_CODES.contains(word)
        };
        let codes: Vec<&str> = cells.get(1).map(|cell| quoted(cell).filter(is_code).collect()).unwrap_or_default();
        for status in &statuses {
            documented.extend(codes.iter().map(|code| (*status, (*code).to_owned())));
        }
    }

    let mut made = BTreeSet::new();
    codes_of(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src")), &mut made);
    codes_of(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../http-gateway/src")), &mut made);
    assert!(made.len() > 60, "the sources are read as they are written no more: {made:?}");

    let missing: Vec<_> = made.difference(&documented).collect();
    assert!(missing.is_empty(), "not on the page: {missing:?}");

    let invented: Vec<_> = documented.difference(&made).collect();
    assert!(invented.is_empty(), "only on the page: {invented:?}");
}
