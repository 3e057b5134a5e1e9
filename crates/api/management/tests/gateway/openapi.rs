//! The OpenAPI document that the data port serves.

use crate::{
    fakes::{GOOD, start},
    raw_http::parsed,
};
use std::collections::BTreeSet;

#[test]
fn the_document_is_public_and_has_the_parameters_that_publishes_and_calls_accept() {
    let running = start();
    let document = parsed(&running.connect().ask("GET", "/openapi.json", "").body);
    assert_eq!(running.connect().ask("DELETE", "/openapi.json", "").status(), 405);

    for path in ["/topics/{topic}", "/clients/{id}/call"] {
        let target = format!("{}?unknown=1", path.replace(['{', '}'], ""));
        let error = parsed(&running.connect().post(&target, GOOD, "").body);
        let (_, names) = error["detail"].as_str().unwrap().split_once("valid parameters are ").unwrap();
        let names = names.replace(" and ", ", ").replace(".N.", ".1.");
        let parameters = document["paths"][path]["post"]["parameters"].as_array().unwrap();
        let described = parameters.iter().filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str());
        assert_eq!(described.collect::<BTreeSet<_>>(), names.split(", ").collect::<BTreeSet<_>>(), "{path}");
    }
}
