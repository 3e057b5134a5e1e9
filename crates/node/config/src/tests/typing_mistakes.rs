//! Files as editors save them and as people paste them: each loads like a clean file, or the error names the cause.

use super::{Scratch, load, refused};

#[test]
fn a_byte_order_mark_and_crlf_change_nothing() {
    let clean = "[node]\nname = \"a\" # comment\n[cluster]\nlease_ms = 4000\n";
    let saved = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    assert_eq!(load(&saved, &[]).unwrap().config, load(clean, &[]).unwrap().config);
}

#[test]
fn a_syntax_error_names_the_line_and_the_cause_but_not_the_value() {
    for (line, cause) in [
        (r#"secret = "C:\Users\h5c7tz""#, "a backslash starts an escape sequence"),
        (r#"secret = "C:\data\h5c7tz""#, "a backslash starts an escape sequence"),
        (r#"secret = "h5c7tz\""#, "a backslash starts an escape sequence"),
        ("secret = “h5c7tz”", "curly quote"),
        ("secret = ‘h5c7tz’", "curly quote"),
        ("secret = \"h5c7tz”", "curly quote"),
        ("secret\u{a0}= \"h5c7tz\"", "column 7 is a no-break space (U+00A0)"),
        ("secret =\u{a0}\"h5c7tz\"", "column 9 is a no-break space"),
        ("secret = \"“h5c7tz”\"\u{a0}", "column 20 is a no-break space"),
        ("lease_ms = 5\u{202f}000", "no-break space (U+202F)"),
        ("\u{200b}secret = \"h5c7tz\"", "column 1 is an invisible character"),
        ("\u{feff}[node]", "column 1 is a byte-order mark"),
        ("secret = \"h5c7tz\"\rname = \"a\"", "LF or CRLF"),
    ] {
        for ending in ["\n", "\r\n"] {
            let message = refused(&format!("[cluster]{ending}{line}{ending}"), &[]).join("\n");
            assert!(message.contains("line 2: ") && message.contains(cause), "{line}: {message}");
            assert!(!message.contains("h5c7tz"), "{message}");
        }
    }
}

#[test]
fn unusual_characters_are_valid_in_strings_and_comments() {
    let loaded = load("[cluster]\nsecret = \"“a\u{a0}b”\" # ‘c’\u{a0}\n", &[]).unwrap();
    assert_eq!(loaded.config.cluster.secret.unwrap().reveal(), "“a\u{a0}b”");
    assert!(!refused("[cluster]\nname = = 1 # “c”\n", &[])[0].contains("curly"));
}

#[test]
fn a_rejected_value_names_the_cause() {
    for (text, cause) in [
        ("cluster.lease_ms = \"5000\"", "cluster.lease_ms must be a whole number; remove the quotes"),
        ("auth.anonymous = 'true'", "auth.anonymous must be true or false; remove the quotes"),
        ("listeners.mqtt = \"127.0.0.1:1883\u{a0}\"", "the value contains a no-break space"),
        ("node.data_dir = \"~/rollcall\"", "node.data_dir starts with ~"),
        (r"node.data_dir = 'C:\data'", "node.data_dir is a Windows path"),
        ("node.data_dir = 'C:/data'", "node.data_dir is a Windows path"),
        (r"cluster.secret_file = 'keys\secret'", "cluster.secret_file is a Windows path"),
        (r#"node.data_dir = "C:\temp\new""#, "a backslash starts an escape sequence"),
    ] {
        let messages = refused(text, &[]);
        assert!(messages.len() == 1 && messages[0].contains(cause), "{text}: {messages:?}");
    }
    assert!(!refused("cluster.lease_ms = \"5s\"", &[])[0].contains("remove the quotes"));
}

#[test]
fn an_existing_path_is_accepted_whatever_its_name() {
    let scratch = Scratch::new();
    let file = scratch.file(r"a\b", "secret");
    let loaded = load(&format!("cluster.secret_file = '{}'", file.display()), &[]).unwrap();
    assert_eq!(loaded.config.cluster.secret.unwrap().reveal(), "secret");
}
