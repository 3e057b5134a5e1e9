//! The tokens that `rollcall login` saves, by admin address. They have a file of their own, because earlier releases
//! reject a file of contexts with new fields.

use super::store::{self, Context, Store};
use rollcall_terminal::{failure::Failure, output};
use std::path::PathBuf;
use ureq::http::Uri;

fn path() -> Option<PathBuf> {
    Some(store::path()?.with_file_name("sign-ins.toml"))
}

fn load() -> Result<Store, Failure> {
    path().filter(|path| path.exists()).map_or_else(|| Ok(Store::default()), |path| Store::read(&path))
}

pub(crate) fn token(admin_url: &str) -> Result<Option<String>, Failure> {
    Ok(load()?.contexts.remove(admin_url.trim_end_matches('/')).and_then(|saved| saved.token))
}

/// Returns the sign-in for a data address that no context pairs with an admin address.
pub(super) fn token_for_host(data_url: &str) -> Result<Option<String>, Failure> {
    let store = load()?;
    let token = only_token_of_host(&store, data_url);
    if token.is_none() && !store.contexts.is_empty() {
        output::print_stderr(
            "note: no sign-in is sent, because none or several have this scheme and host; pair the addresses with \
             `rollcall context set NAME --admin-url URL --data-url URL`, and use that context",
        );
    }

    Ok(token)
}

/// Several sign-ins on one host may belong to different clusters, so none of them is chosen.
fn only_token_of_host(store: &Store, url: &str) -> Option<String> {
    let wanted = scheme_and_host(url)?;
    let mut found = store.contexts.iter().filter(|(admin_url, _)| scheme_and_host(admin_url).as_ref() == Some(&wanted));
    let (_, saved) = found.next()?;
    if found.next().is_none() { saved.token.clone() } else { None }
}

/// Uses the parser of the HTTP client, so that both see the same host.
fn scheme_and_host(url: &str) -> Option<(String, String)> {
    let uri: Uri = url.parse().ok()?;
    Some((uri.scheme_str()?.to_owned(), uri.host()?.to_ascii_lowercase()))
}

/// `None` removes the saved token.
pub(crate) fn save(admin_url: &str, token: Option<String>) -> Result<(), Failure> {
    let path = path().ok_or_else(|| Failure::new("cannot save the sign-in: set HOME or XDG_CONFIG_HOME"))?;
    let mut store = load()?;
    let key = admin_url.trim_end_matches('/');
    store.contexts.remove(key);

    if token.is_some() {
        store.contexts.insert(key.to_owned(), Context { token, ..Context::default() });
    }

    store.write(&path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_stays_on_its_scheme_and_host() {
        let mut store = Store::default();
        for url in ["https://a:1", "https://two:1", "https://two:2"] {
            store.contexts.insert(url.to_owned(), Context { token: Some(url.to_owned()), ..Context::default() });
        }
        assert_eq!(only_token_of_host(&store, "https://A:3/").as_deref(), Some("https://a:1"));

        for other in ["http://a:3", "https://b:1", "https://a.b:1", "https://a:1@b", "https://two:3", "a:3"] {
            assert_eq!(only_token_of_host(&store, other), None, "{other}");
        }
    }
}
