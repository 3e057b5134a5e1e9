//! Reads the proxy variables, and chooses the route to a host.

use crate::{
    exclusions::{Exclusions, host_of, is_local, is_supported},
    proxy::Proxy,
    route::Route,
};

/// The names of each variable. As in curl, the lower-case one wins.
const HTTPS: [&str; 2] = ["https_proxy", "HTTPS_PROXY"];
const HTTP: [&str; 2] = ["http_proxy", "HTTP_PROXY"];
const EXCLUSIONS: [&str; 2] = ["no_proxy", "NO_PROXY"];

/// The proxies of a node. The default has none.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Proxies {
    https: Route,
    http: Route,
    exclusions: Option<Exclusions>,
    warnings: Vec<String>,
}

impl Proxies {
    /// Unless `is_enabled`, all routes are direct, and the variables only serve to explain failures.
    ///
    /// # Errors
    /// Fails if `is_enabled` and the URL of a proxy is invalid.
    pub fn new(is_enabled: bool, variables: &[(String, String)]) -> Result<Proxies, String> {
        let route = |names: [&'static str; 2]| match (find(variables, names), is_enabled) {
            (Some((variable, value)), true) => Proxy::parse(variable, value).map(Route::Through),
            (Some((variable, _)), false) => Ok(Route::Disabled { variable }),
            (None, true) => Ok(Route::Unset { variable: names[1] }),
            (None, false) => Ok(Route::Direct),
        };
        let mut proxies = Proxies { https: route(HTTPS)?, http: route(HTTP)?, ..Proxies::default() };

        if is_enabled && proxies.https.proxy().is_none() && proxies.http.proxy().is_none() {
            proxies.warnings.push("outbound.use_proxy is true, but neither HTTPS_PROXY nor HTTP_PROXY is set".into());
        }

        let Some((variable, list)) = find(variables, EXCLUSIONS) else { return Ok(proxies) };
        let entries = list.split(|c: char| c == ',' || c.is_whitespace()).filter(|entry| !entry.is_empty());
        let entries: Vec<&str> = entries.map(host_of).collect();
        proxies.exclusions = Some(Exclusions::new(&entries));

        for (number, entry) in (1..).zip(entries) {
            if is_enabled && !is_supported(entry) {
                proxies.warnings.push(format!(
                    "entry {number} of {variable} is ignored; use a domain, an address or a network such as \
                     10.0.0.0/8"
                ));
            }
        }

        Ok(proxies)
    }

    /// Returns the route for requests to a host. An IPv6 address may have brackets.
    #[must_use]
    pub fn route(&self, is_https: bool, host: &str) -> Route {
        let route = if is_https { &self.https } else { &self.http };
        if *route == Route::Direct || is_local(host) {
            return Route::Direct;
        }

        if !self.exclusions.as_ref().is_some_and(|exclusions| exclusions.contains(host)) {
            return route.clone();
        }

        if route.proxy().is_some() { Route::Excluded } else { Route::Direct }
    }

    /// Returns the routes of HTTPS and of plain HTTP, for hosts that are not excluded.
    #[must_use]
    pub fn default_routes(&self) -> [&Route; 2] {
        [&self.https, &self.http]
    }

    /// Returns one message for each setting that is probably unintended.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// Returns the name and the value of the first variable that is set and not empty.
fn find<'a>(variables: &'a [(String, String)], names: [&'static str; 2]) -> Option<(&'static str, &'a str)> {
    names.into_iter().find_map(|wanted| {
        let (_, value) = variables.iter().find(|(name, value)| name == wanted && !value.trim().is_empty())?;
        Some((wanted, value.trim()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(is_enabled: bool, variables: &[(&str, &str)]) -> Proxies {
        let owned: Vec<_> = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Proxies::new(is_enabled, &owned).unwrap()
    }

    fn address(proxies: &Proxies, is_https: bool, host: &str) -> Option<String> {
        proxies.route(is_https, host).proxy().map(|proxy| proxy.address().to_owned())
    }

    #[test]
    fn variables_alone_redirect_nothing_even_if_they_are_invalid() {
        let proxies = proxies(false, &[("HTTPS_PROXY", "socks5://p"), ("http_proxy", "p:1"), ("NO_PROXY", "b.test,<")]);

        assert_eq!(proxies.route(true, "a.test"), Route::Disabled { variable: "HTTPS_PROXY" });
        assert_eq!(proxies.route(false, "a.test"), Route::Disabled { variable: "http_proxy" });
        assert_eq!(proxies.route(true, "b.test"), Route::Direct);
        assert!(proxies.warnings().is_empty());
    }

    #[test]
    fn each_scheme_has_its_variable_and_lower_case_wins_unless_empty() {
        let both = [("HTTPS_PROXY", "a:1"), ("https_proxy", "b:2"), ("http_proxy", " "), ("HTTP_PROXY", "c:3")];
        assert_eq!(address(&proxies(true, &both), true, "a.test").unwrap(), "b:2");
        assert_eq!(address(&proxies(true, &both), false, "a.test").unwrap(), "c:3");

        let only_https = proxies(true, &[("HTTPS_PROXY", "a:1")]);
        assert_eq!(only_https.route(false, "a.test"), Route::Unset { variable: "HTTP_PROXY" });
    }

    #[test]
    fn local_hosts_never_use_the_proxy() {
        let proxies = proxies(true, &[("HTTP_PROXY", "p:1")]);

        for host in ["localhost", "a.LOCALHOST.", "127.0.0.2", "[::1]", "::ffff:127.0.0.1", "0.0.0.0", "fe80::1"] {
            assert_eq!(proxies.route(false, host), Route::Direct, "{host}");
        }
        assert!(address(&proxies, false, "localhost.test").is_some());
    }

    #[test]
    fn an_unknown_exclusion_is_reported_and_the_others_apply() {
        let proxies = proxies(true, &[("HTTPS_PROXY", "p:1"), ("no_proxy", "a.test, 192.0.*,,b.test *.c.test")]);

        for host in ["a.test", "b.test", "c.test", "a.b.c.test"] {
            assert_eq!(proxies.route(true, host), Route::Excluded);
        }
        assert!(matches!(proxies.warnings(), [warning] if warning.starts_with("entry 2 of no_proxy")));
    }
}
