//! Every sentence with which a configuration is refused, and every warning.

use super::{load, refused};

/// One sentence, and it says this.
fn only(text: &str, variables: &[(&str, &str)], expected: &str) {
    let sentences = refused(text, variables);
    assert_eq!(sentences.len(), 1, "{text}\n{sentences:#?}");
    assert!(sentences[0].contains(expected), "{text}\nexpected: {expected}\ngot: {}", sentences[0]);
}

const USER: &str = "\n[[auth.bootstrap_users]]\nusername = \"a\"\npassword = \"b\"\n";

#[test]
fn unknown_keys_are_refused_with_the_nearest_known_name() {
    only("[cluster]\nlease_mss = 1", &[], "unknown key cluster.lease_mss; did you mean cluster.lease_ms?");
    only("[node]\nlease_ms = 1", &[], "unknown key node.lease_ms; did you mean cluster.lease_ms?");
    only("[clutser]\nname = \"a\"", &[], "unknown key clutser; did you mean");
    only("naem = \"n1\"", &[], "unknown key naem");
    only("[cluster.tls]\nca_fiel = \"a\"", &[], "did you mean cluster.tls.ca_file?");

    only(
        "[[listeners.tls]]\ncertfile = \"a\"",
        &[],
        "unknown key listeners.tls[0].certfile; did you mean listeners.tls[].cert_file?",
    );

    only("[[auth.bootstrap_users]]\nuser = \"a\"", &[], "did you mean auth.bootstrap_users[].username?");
    only("\"node.name\" = \"n1\"", &[], "unknown field");
    only(
        "",
        &[("ROLLCALL_CLUSTER__LEASE", "1")],
        "unknown key in environment variable ROLLCALL_CLUSTER__LEASE; did you mean ROLLCALL_CLUSTER__LEASE_MS?",
    );

    only(
        "",
        &[("ROLLCALL_CLUSTER_LEASE_MS", "1")],
        "unknown environment variable ROLLCALL_CLUSTER_LEASE_MS; did you mean ROLLCALL_CLUSTER__LEASE_MS?",
    );

    only(
        "",
        &[("ROLLCALL_AUTH__BOOTSTRAP_USERS", "[{ user = \"a\" }]")],
        "did you mean auth.bootstrap_users[].username?",
    );
}

#[test]
fn all_errors_are_reported_together() {
    let sentences = refused("[cluster]\nlease_mss = 1\nname = 5\n[node]\nname = true", &[("ROLLCALL_NODE__X", "1")]);
    assert_eq!(sentences.len(), 4, "{sentences:#?}");
}

#[test]
fn a_type_error_names_the_expected_type() {
    only("[cluster]\nlease_ms = \"5s\"", &[], "cluster.lease_ms must be a whole number");
    only("[cluster]\nlease_ms = -1", &[], "cluster.lease_ms must be a whole number from 0");
    only("[cluster]\npartitions = 70000", &[], "cluster.partitions must be a whole number from 0 to 65535, not 70000");
    only("[cluster]\nseeds = \"a:1\"", &[], "cluster.seeds must be a list of quoted strings");
    only("[cluster]\ntls = 5", &[], "cluster.tls must be a table");
    only("[listener]\nmqtt = \"off\"", &[], "did you mean listeners?");

    only("[node]\nname = n1", &[], "text must be in quotes");
    only("[node]\ndata_dir = \"C:\\data\"", &[], "put the text in single quotes");
    only("cluster = 5", &[], "cluster must be a table");
    only("[listeners]\nmqtt = \"localhost\"", &[], "listeners.mqtt must be an IP address with a port");
    only("[listeners]\nmesh = \"off\"", &[], "listeners.mesh must be an IP address with a port");
    only("[listeners]\ntls = 5", &[], "listeners.tls must be a list of tables");

    only(
        "[node]\nprofile = \"confromance\"",
        &[],
        "must be \"default\" or \"conformance\", not \"confromance\"; did you mean conformance?",
    );

    only("[auth]\nanonymous = \"yes\"", &[], "auth.anonymous must be true or false");
    only(
        "[auth]\nauthenticators = [\"user\"]",
        &[],
        "auth.authenticators[0] must be \"users\" or \"jwt\" or \"jwks\" or \"scram\" or \"http\" or \"x509",
    );

    only(
        "[[auth.bootstrap_users]]\nrole = \"root\"",
        &[],
        "role must be \"admin\" or \"operator\" or \"viewer\" or \"client\"",
    );

    only("", &[("ROLLCALL_CLUSTER__LEASE_MS", "5s")], "ROLLCALL_CLUSTER__LEASE_MS must be a whole number, not \"5s\"");
    only("", &[("ROLLCALL_AUTH__ANONYMOUS", "yes")], "ROLLCALL_AUTH__ANONYMOUS must be true or false, not \"yes\"");
    only("", &[("ROLLCALL_LISTENERS__MQTT", "1883")], "ROLLCALL_LISTENERS__MQTT must be an IP address with a port");
    only("", &[("ROLLCALL_AUTH__BOOTSTRAP_USERS", "a,b")], "must be a TOML array");
    only("", &[("ROLLCALL_AUTH__BOOTSTRAP_USERS__1__USERNAME", "a")], "skips a list index: the next index is 0");
    only("", &[("ROLLCALL_AUTH__BOOTSTRAP_POLICIES__0__QOS", "0,x")], "must be whole numbers separated by commas");
}

#[test]
fn names_and_hosts_reject_invalid_characters() {
    for name in ["\"\"", "\"a b\"", "\"-a\"", "\"ä\"", "\"a/b\"", &format!("{:?}", "a".repeat(65))] {
        only(&format!("[node]\nname = {name}"), &[], "node.name must be 1 to 64 characters from A-Z a-z 0-9 . _ -");
        only(&format!("[cluster]\nname = {name}"), &[], "cluster.name must be 1 to 64");
    }

    for host in ["", "a:1883", "a b", "a..b", "[::1]"] {
        only(&format!("[node]\nadvertise_host = {host:?}"), &[], "node.advertise_host must be a host name");
    }

    for host in ["rollcall-0.rollcall.default.svc.cluster.local", "10.0.0.1", "::1", "localhost", "a."] {
        load(&format!("[node]\nname = \"rollcall-0\"\nadvertise_host = {host:?}"), &[]).unwrap();
    }

    only("[node]\ndata_dir = \"\"", &[], "node.data_dir is empty");
}

#[test]
fn anonymous_access_outside_loopback_needs_both_keys_and_a_user() {
    let open = "[listeners]\nmqtt = \"0.0.0.0:9999\"\n[auth]\nanonymous = true\nanonymous_outside_loopback = true";
    load(&format!("{open}{USER}"), &[]).unwrap();
    only(open, &[], "no user is configured");
    only("[auth]\nanonymous_unknown_users = true", &[], "has no effect without auth.anonymous");
    only("[auth]\nanonymous_outside_loopback = true", &[], "has no effect without auth.anonymous");
}

#[test]
fn a_public_listener_requires_authentication() {
    for key in ["mqtt", "ws", "http", "admin"] {
        let text = format!("[listeners]\n{key} = \"0.0.0.0:9999\"");
        only(&text, &[], "no user is configured; set ROLLCALL_ADMIN_PASSWORD");
        only(
            &format!("{text}\n[auth]\nanonymous = true{USER}"),
            &[],
            "auth.anonymous accepts clients without credentials",
        );

        only(
            &format!("{text}\n[node]\nprofile = \"conformance\"{USER}"),
            &[],
            "node.profile = \"conformance\" disables authentication",
        );

        load(&format!("{text}{USER}"), &[]).unwrap();
        load(&text, &[("ROLLCALL_ADMIN_PASSWORD", "x")]).unwrap();
    }

    load("[auth]\nanonymous = true\n[node]\nprofile = \"conformance\"", &[]).unwrap();
    only("[listeners]\nhttp = \"[::]:9999\"", &[], "listeners.http is [::]:9999, which is not loopback");
    only("", &[("ROLLCALL_ADMIN_PASSWORD", "")], "ROLLCALL_ADMIN_PASSWORD is empty");
    only("[auth]\nauthenticators = []", &[], "auth.authenticators is empty");
}

#[test]
fn authenticator_settings_must_be_complete_and_in_range() {
    let of = |named: &str, more: &str| format!("[auth]\nauthenticators = [{named}]\n{more}");
    only(&of("\"users\", \"jwt\", \"users\"", ""), &[], "auth.authenticators lists \"users\" twice");
    only(&of("\"jwks\"", "[auth.jwks]\nrefresh_s = 59"), &[], "auth.jwks.refresh_s must be from 60 to 1000, not 59");

    for key in ["connect_timeout_s", "read_timeout_s"] {
        let text = of("\"http\"", &format!("[auth.http]\n{key} = 0"));
        only(&text, &[], &format!("auth.http.{key} must be from 1 to 30, not 0"));
    }

    only(&of("\"http\"", "[auth.http]\nrequests_max = 0"), &[], "auth.http.requests_max must be from 1 to 1000");
    only(
        &of("\"x509\"", ""),
        &[],
        "no listener requests client certificates; set client_ca_file or client_ca_registered",
    );

    let tls = "[[listeners.tls]]\ncert_file = \"a\"\nkey_file = \"b\"\nclient_ca_registered = true";
    load(&of("\"x509\"", tls), &[]).unwrap();

    // What is not named may be as it is.
    load("[auth.http]\nrequests_max = 0", &[]).unwrap();

    let warnings = |url: &str| load(&of("\"http\"", &format!("[auth.http]\nurl = \"{url}\"")), &[]).unwrap().warnings;
    assert!(warnings("http://id.example/auth")[0].contains("auth.http.url sends passwords unencrypted"));

    for url in ["https://id.example/auth", "http://127.0.0.1:8/auth", "http://localhost/", "http://[::1]:8/"] {
        assert_eq!(warnings(url), Vec::<String>::new(), "{url}");
    }
}

#[test]
fn only_a_single_node_on_loopback_needs_no_secret() {
    only(
        "[listeners]\nmesh = \"0.0.0.0:7400\"",
        &[],
        "listeners.mesh is 0.0.0.0:7400, which is not loopback: set cluster.secret",
    );

    let seeds = "[cluster]\nexpect_nodes = 3\nreplicas = 3\nseeds = [\"n1.example:7400\", \"127.0.0.1:7400\"]\n";
    let host = "[node]\nadvertise_host = \"n2.example\"";
    only(
        &format!("{seeds}{host}"),
        &[],
        "cluster.seeds lists n1.example:7400, which is not loopback: set cluster.secret",
    );
    load(&format!("{seeds}secret = \"x\"\n{host}"), &[]).unwrap();

    let tls = "tls = { ca_file = \"a\", cert_file = \"b\", key_file = \"c\" }\n";
    load(&format!("{seeds}{tls}{host}"), &[]).unwrap();
    only(&format!("{seeds}secret = \"\"\n{host}"), &[], "cluster.secret is empty");
    only("[cluster]\ntls = { ca_file = \"a\", cert_file = \"b\" }", &[], "set cluster.tls.key_file");

    let local = "[cluster]\nseeds = [\"localhost:1\", \"[::1]:2\", \"127.1.2.3:4\"]\nexpect_nodes = 3\n";
    only(local, &[], "cluster.seeds lists another node, localhost:1: set cluster.secret");
    load(&format!("{local}secret = \"x\""), &[]).unwrap();
    load("[cluster]\nseeds = [\"localhost:7400\"]", &[]).unwrap();

    only(
        &format!("{seeds}secret = \"x\""),
        &[],
        "node.advertise_host is 127.0.0.1, a loopback address that other nodes cannot reach",
    );
}

#[test]
fn seeds_must_be_addresses_and_match_the_node_count() {
    for seed in ["n1", "n1:", ":7400", "n1:0", "n1:70000", "::1:7400", "[n1]:7400"] {
        let sentences = refused(&format!("[cluster]\nsecret = \"x\"\nseeds = [{seed:?}]"), &[]);
        assert!(sentences[0].contains("cluster.seeds must contain host:port addresses"), "{seed}: {sentences:?}");
    }

    only(
        "[cluster]\nsecret = \"0123456789abcdef\"\nseeds = [\"127.0.0.1:1\", \"127.0.0.1:1\"]\nexpect_nodes = 2\nreplicas = 1",
        &[],
        "lists 127.0.0.1:1 twice",
    );

    only("[cluster]\nexpect_nodes = 3", &[], "cluster.expect_nodes is 3 but cluster.seeds is empty");
    only("[cluster]\nexpect_nodes = 0", &[], "cluster.expect_nodes must be at least 1");
}

#[test]
fn numeric_ranges_and_relations_are_validated() {
    for (text, expected) in [
        ("[cluster]\nroute_summaries = [\"cmd/#/x\"]", "cluster.route_summaries: \"cmd/#/x\": "),
        ("[cluster]\nroute_summaries = [\"$share/g/+\"]", "a summary cannot start with $"),
        ("[cluster]\nroute_summaries = [\"cmd/${clientid}\"]", "a summary needs a wildcard"),
        ("[cluster]\npartitions = 0", "cluster.partitions must be from 1 to 1024, not 0"),
        ("[cluster]\npartitions = 256", "cluster.expect_nodes, the limit is 255"),
        ("[cluster]\npartitions = 1025", "cluster.partitions must be from 1 to 1024"),
        ("[cluster]\nreplicas = 0", "cluster.replicas must be from 1 to 7"),
        ("[cluster]\nreplicas = 9", "cluster.replicas must be from 1 to 7"),
        ("[cluster]\nlease_ms = 999\nstatus_deadline_ms = 100", "cluster.lease_ms must be from 1000 to 25000"),
        ("[cluster]\nlease_ms = 25001\noffline_record_keep_s = 700", "cluster.lease_ms must be from"),
        ("[cluster]\nstatus_deadline_ms = 5000", "less than cluster.lease_ms (5000), not 5000"),
        ("[cluster]\nstatus_deadline_ms = 9", "cluster.status_deadline_ms must be at least 10"),
        ("[cluster]\noffline_record_keep_s = 4", "must not be shorter than cluster.lease_ms"),
        ("[cluster]\nfeed_entries_max = 999", "cluster.feed_entries_max must be from 1000 to 10000000"),
        ("[limits]\nburst_percent = 1001", "limits: burst_percent must be at most 1000"),
        ("[limits]\npacket_bytes_max = 127\npayload_bytes_max = 1", "limits.packet_bytes_max must be at least 128"),
        ("[limits]\npacket_bytes_max = 16000001", "limits: packet_bytes_max must be at most 16000000"),
        ("[limits]\npayload_bytes_max = 1048577", "must not exceed packet_bytes_max"),
        ("[limits]\ntopic_bytes_max = 65536", "limits: topic_bytes_max must be at most 65535"),
        ("[limits]\nclient_id_bytes_max = 22", "limits.client_id_bytes_max must be at least 23"),
        ("[limits]\nclient_id_bytes_max = 65536", "limits: client_id_bytes_max must be at most 65535"),
        ("[limits]\nconnect_timeout_ms = 99", "limits.connect_timeout_ms must be at least 100"),
        ("[limits]\nconnect_timeout_ms = 0", "limits.connect_timeout_ms must be at least 100"),
        ("[limits]\nkeep_alive_max_s = 65536", "limits: keep_alive_max_s must be at most 65535"),
        ("[limits]\ntopic_alias_max = 65536", "limits: topic_alias_max must be at most 65535"),
        ("[limits]\nclient_queue_messages = 0\nclient_queue_bytes = 0", "the queue would be unbounded"),
        ("[limits]\npreset = \"tdmq\"", "derives its limits from connections, so connections must be set"),
        (
            "[cluster]\nsecret = \"0123456789abcdef\"\nexpect_nodes = 2\nseeds = [\"127.0.0.1:1\", \"127.0.0.1:2\"]\n[limits]\nmessages_per_second = 1",
            "limits: messages_per_second is 1, which is too low to divide among 2 nodes",
        ),
        ("[telemetry]\notlp_endpoint = \"localhost:4317\"", "must start with http:// or https://"),
        (
            "[broker]\nshared_strategy = \"hash\"",
            "broker.shared_strategy must be \"round_robin\" or \"random\" or \"hash_of_client\", not \"hash\"",
        ),
        ("[telemetry]\nlog_level = \" \"", "telemetry.log_level is empty"),
    ] {
        only(text, &[], expected);
    }
}

#[test]
fn listeners_need_distinct_ports_and_their_certificates() {
    only("[listeners]\nhttp = \"127.0.0.1:1883\"", &[], "listeners.mqtt and listeners.http both use 127.0.0.1:1883");
    only(&format!("[listeners]\nhttp = \"0.0.0.0:7400\"{USER}"), &[], "listeners.http and listeners.mesh both use");
    load("[listeners]\nhttp = \"127.0.0.1:0\"\nmqtt = \"127.0.0.1:0\"", &[]).unwrap();
    load("[listeners]\nhttp = \"127.0.0.2:1883\"", &[]).unwrap();

    for key in ["mqtts", "wss", "https"] {
        let text = format!("[listeners]\n{key} = \"127.0.0.1:9999\"\n");
        only(&text, &[], &format!("listeners.{key} needs a certificate"));
        load(&format!("{text}[[listeners.tls]]\ncert_file = \"a\"\nkey_file = \"b\""), &[]).unwrap();
    }

    let two = "[[listeners.tls]]\ncert_file = \"a\"\nkey_file = \"b\"\n\
               [[listeners.tls]]\ncert_file = \"c\"\nkey_file = \"d\"\nclient_ca_file = \"e\"";
    load(&format!("[listeners]\nmqtts = \"127.0.0.1:9999\"\n{two}"), &[]).unwrap();
    only(&format!("[listeners]\nhttps = \"127.0.0.1:9999\"\n{two}"), &[], "set the same client_ca_file");
    only("[[listeners.tls]]\ncert_file = \"a\"", &[], "listeners.tls[0] is incomplete; set key_file");
}

#[test]
fn bootstrap_users_and_policies_are_complete() {
    let user = |rest: &str| format!("[[auth.bootstrap_users]]\n{rest}\n");
    only(&user("username = \"a\""), &[], "auth.bootstrap_users[0] has no password; set password or password_file");
    only(&user("username = \"a\"\npassword = \"\""), &[], "has no password");
    for name in ["\"\"", "\"a:b\"", "\"a\\u0007\"", &format!("{:?}", "a".repeat(257))] {
        only(&user(&format!("username = {name}\npassword = \"x\"")), &[], "without colons and control characters");
    }
    only(&format!("{USER}{USER}"), &[], "auth.bootstrap_users[1].username a is a duplicate");

    let policy = |rest: &str| format!("[[auth.bootstrap_policies]]\nname = \"p\"\n{rest}\n");
    only(&policy(""), &[], "auth.bootstrap_policies[0].actions is empty");
    only(&policy("actions = [\"connect\"]\nqos = []"), &[], "qos must contain one or more of 0, 1, 2");
    only(&policy("actions = [\"connect\"]\nqos = [3]"), &[], "qos must be a whole number from 0 to 2, not 3");
    only(&policy("actions = [\"connect\"]\nretain = 0"), &[], "retain must be from 1 to 3, not 0");
    only(&policy("actions = [\"connect\"]\nip = \"10.0.0.0/33\""), &[], "ip must be an IP address or a CIDR block");
    only(&policy("actions = [\"connect\"]\nip = \"home\""), &[], "ip must be an IP address or a CIDR block");
    let complete = policy("actions = [\"connect\"]\nip = \"10.0.0.0/8\"");
    only(&format!("{complete}{complete}"), &[], "auth.bootstrap_policies[1].name p is a duplicate");
    load(&format!("{complete}[[auth.bootstrap_policies]]\nname = \"q\"\nactions = [\"sub\"]\nresources = [\"*\"]\nip = \"::1\""), &[]).unwrap();
}

#[test]
fn likely_mistakes_produce_warnings() {
    let three =
        "[cluster]\nsecret = \"0123456789abcdef\"\nseeds = [\"127.0.0.1:1\", \"127.0.0.1:2\", \"127.0.0.1:3\"]\n";
    for (text, expected) in [
        (three.to_owned(), "cluster.expect_nodes is 1 but cluster.seeds lists 3 nodes"),
        (format!("{three}expect_nodes = 3\nreplicas = 5"), "each partition has 3 replicas until more nodes join"),
        (format!("{three}expect_nodes = 3\nreplicas = 2"), "an even number tolerates no more failures than 1"),
        (
            "[[auth.bootstrap_policies]]\nname = \"p\"\nactions = [\"sub\"]\nresources = [\"a/%u\"]".to_owned(),
            "write ${Username} and ${ClientId}",
        ),
    ] {
        let warnings = load(&text, &[]).unwrap().warnings;
        assert_eq!(warnings.len(), 1, "{text}: {warnings:?}");
        assert!(warnings[0].contains(expected), "{warnings:?}");
    }
    assert_eq!(load(&format!("{three}expect_nodes = 3"), &[]).unwrap().warnings, Vec::<String>::new());
}

#[test]
fn a_plain_admin_listener_off_loopback_is_warned_of_unless_it_is_firewalled() {
    let file = "[listeners]\nadmin = \"0.0.0.0:8081\"\n";
    let variables = |firewalled| [("ROLLCALL_ADMIN_PASSWORD", "x"), ("ROLLCALL_ADMIN_FIREWALLED", firewalled)];
    assert!(load(file, &variables("false")).unwrap().warnings[0].contains("unencrypted"));
    assert_eq!(load(file, &variables("true")).unwrap().warnings, [""; 0]);
    assert!(refused(file, &variables("maybe"))[0].contains("must be true or false"));
}

#[test]
fn the_metrics_token_must_be_long_and_differ_from_the_backup_token() {
    let token = "0123456789abcdef0123456789abcdef";
    only("", &[("ROLLCALL_AUTH__METRICS_TOKEN", "short")], "auth.metrics_token must have at least 32");
    only("", &[("ROLLCALL_AUTH__METRICS_TOKEN", token), ("ROLLCALL_AUTH__BACKUP_TOKEN", token)], "equals");
}

#[test]
fn a_short_or_padded_secret_produces_a_warning() {
    let warnings = |text: &str, secret| load(text, &[("ROLLCALL_CLUSTER__SECRET", secret)]).unwrap().warnings.concat();
    assert!(warnings("", "change-me").starts_with("password verifiers are off"));
    assert_eq!(warnings("[auth]\npassword_verifiers = false", "change-me"), "");
    assert_eq!(warnings("", "0123456789abcdef\n"), "cluster.secret ends with a line break, which is kept");
}

#[test]
fn proxy_settings_are_complete_and_record_sizes_in_range() {
    only("[listeners]\ntls_record_bytes_max = 0", &[], "listeners.tls_record_bytes_max");
    only("[listeners]\nproxy_protocol_listeners = ['mqtt']", &[], "trusted_proxies is empty");
    only("[listeners]\nproxy_protocol = true\nproxy_certificate_name = true", &[], "trusted_proxies is empty");

    let trusted = "[listeners]\ntrusted_proxies = ['10.0.0.1']\n";
    only(&format!("{trusted}proxy_protocol_listeners = ['quic']"), &[], "use mqtt, mqtts, ws or wss");

    let names = format!("{trusted}proxy_certificate_name = true\n");
    only(&format!("{names}proxy_protocol_listeners = ['mqtts']"), &[], "needs a PROXY protocol header");

    let valid = format!("{names}proxy_protocol_listeners = ['mqtt']\n[auth]\nauthenticators = ['x509']\n");
    let warnings = |text: &str| load(text, &[]).unwrap().warnings.concat();
    assert!(!warnings(&valid).contains("prox"));
    assert!(warnings(&valid.replace("10.0.0.1", "0.0.0.0/0")).contains("includes every address"));
    assert!(warnings(&valid.replace("x509", "users")).contains("logs no client in"));

    only(&format!("{valid}[auth.x509]\ndevices = 'registered'"), &[], "provides only a common name");
}

#[test]
fn ignored_client_certificate_settings_produce_a_warning() {
    let entry = "[[listeners.tls]]\ncert_file = 'a'\nkey_file = 'b'\n";
    let warns = |second: &str| {
        load(&format!("{entry}{entry}{second}"), &[])
            .unwrap()
            .warnings
            .concat()
            .contains("listeners.tls[1] are ignored")
    };

    assert!(warns("client_ca_file = 'c'"));
    assert!(!warns("") && !warns("client_ca_file = 'c'\nserver_names = ['devices.example']"));
}
