//! Reads whole sheets.

use super::*;

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

fn with_labels() -> SheetOptions {
    SheetOptions { unknown: Some(UnknownColumns::Label), ..SheetOptions::default() }
}

fn read(text: &str) -> Sheet {
    Sheet::read(text.as_bytes(), &with_labels())
}

fn errors(sheet: &Sheet) -> Vec<String> {
    sheet.errors.to_errors().iter().map(describe_error).collect()
}

fn kinds(sheet: &Sheet) -> Vec<&str> {
    sheet.columns.iter().map(|column| column.kind.as_str()).collect()
}

/// Returns the client id, the user, the password and the labels of each row.
fn rows(sheet: &Sheet) -> Vec<String> {
    let describe = |row: &Row| {
        let labels = row.identity.properties.iter().flatten().map(|one| format!(" {}={}", one.name, one.value));
        let user = row.identity.username.as_deref().unwrap_or("-");
        let password = row.login().map_or("-", |(_, password)| password);
        format!("{} {user} {password}{}", row.client_id(), labels.collect::<String>())
    };

    sheet.rows.iter().map(describe).collect()
}

#[test]
fn every_saved_form_gives_the_same_rows() {
    let plain = "client_id,username,password,site name\na,,\"p,1\",Oslo\nb,bus,p2,Köln 2\n";
    let saved = "Meters;;;\r\n\r\n\"Client ID\";USER NAME;Password;Site Name;\r\na;;p,1; Oslo ;\r\n;;;;\r\nb;bus;p2;\"Köln\n2\";";
    let utf16: Vec<u8> =
        format!("\u{feff}{}", saved.replace(';', "\t")).encode_utf16().flat_map(u16::to_le_bytes).collect();

    for bytes in [plain.as_bytes(), saved.as_bytes(), format!("\u{feff}{plain}").as_bytes(), &utf16] {
        let sheet = Sheet::read(bytes, &with_labels());
        assert_eq!(errors(&sheet), [""; 0]);
        assert_eq!(kinds(&sheet), ["client_id", "username", "password", "label"]);
        assert_eq!(rows(&sheet), ["a a p,1 site_name=Oslo", "b bus p2 site_name=Köln 2"]);
    }
}

#[test]
fn keys_are_generated_only_on_request_and_without_logins() {
    let keyless = |text: &str, generate_keys| {
        let sheet = Sheet::read(text.as_bytes(), &SheetOptions { generate_keys, ..with_labels() });
        Vec::from_iter(sheet.rows.iter().map(|row| row.identity.keyless == Some(true)))
    };

    assert_eq!(keyless(&format!("Device ID,Password,Primary key\na,p,\nb,,\nc,,{KEY}"), true), [true, true, false]);
    assert_eq!([false, true].map(|generate_keys| keyless("Device ID\na", generate_keys)), [[true], [false]]);
}

#[test]
fn a_status_or_a_person_is_not_guessed_to_control_access() {
    let sheet = read("Device ID,Status,User\na,0,Ada");
    assert_eq!(rows(&sheet), ["a - - status=0 user=Ada"]);
    assert_eq!(sheet.rows[0].identity.enabled, None);

    let options = SheetOptions { enabled_column: Some("status".to_owned()), ..with_labels() };
    assert_eq!(Sheet::read(b"Device ID,Status\na,2", &options).rows[0].identity.enabled, Some(false));
}

#[test]
fn any_column_can_be_the_id_the_user_or_the_password() {
    let text = b"Inventory\nThing name,Device ID,Account,Credentials\nm1,77,bus,hunter";
    let unchosen = Sheet::read(b"Inventory, May\nThing name;Site;Model\nm1;oslo;a", &with_labels());
    assert_eq!(Vec::from_iter(unchosen.columns.iter().map(|it| it.name.as_str())), ["Thing name", "Site", "Model"]);
    assert!(errors(&unchosen).concat().contains("--id-column"));

    let options = SheetOptions {
        id_column: Some("Thing Name".to_owned()),
        username_column: Some("#3".to_owned()),
        password_column: Some("credentials".to_owned()),
        ..with_labels()
    };
    assert_eq!(rows(&Sheet::read(text, &options)), ["m1 bus hunter device_id=77"]);
    assert!(read("m1,hunter2\nm2,hunter3").columns.is_empty(), "a device is shown as the header");
}

#[test]
fn an_id_that_a_spreadsheet_reformatted_is_an_error() {
    for cell in ["\"356,938,035,643,809\"", "356938035643809.00", "8949020000123450000"] {
        assert!(errors(&read(&format!("client id,site\n{cell},oslo"))).concat().starts_with("row 2: "), "{cell}");
    }
}

#[test]
fn a_column_of_random_codes_is_no_label_by_default() {
    let sheet = read(
        "client id,Code,IMEI,Installed\na,483920,356938,2026-01-03\nb,719204,861234,2026-02-04\nc,Xk29ab,990000,2025-11-30",
    );
    assert_eq!(kinds(&sheet), ["client_id", "unknown", "label", "label"]);
    assert!(sheet.columns[1].secret && sheet.columns[1].examples.is_empty());

    assert!(read(&format!("client id,Ki\na,{}", "4B".repeat(16))).columns[1].secret);
}

#[test]
fn rows_share_a_user_if_the_password_agrees() {
    let sheet = read("client id,user,password\na,bus,hunter1\nb,bus,hunter1\nc,bus,\nd,bus,hunter2\nbus,,hunter3");
    assert_eq!(rows(&sheet), ["a bus hunter1", "b bus -", "c bus -"]);
    assert_eq!(errors(&sheet), ["rows 5-6: the user \"bus\" has another password in row 2"]);
    assert_eq!((sheet.user_count(), sheet.client_ids.len()), (1, 5));
}

#[test]
fn all_wrong_rows_have_their_spreadsheet_number_and_no_secret() {
    let hash = format!("$2b$10${}", "hunter".repeat(5));
    let sheet = read(&format!(
        "client id,password,primary key,remarks\na,hunter,,\"two\nlines\"\n\n,hunter\na,hunter\nb,hunter,{KEY}\n\
         8.6E+14,hunter\nc,{hash}\ntoken:d,hunter\n,hunter\ne,hunter,,,extra\nf,,{KEY}!\npassword,client id"
    ));

    let numbers: Vec<_> = sheet.errors.to_errors().into_iter().map(|error| error.rows).collect();
    assert_eq!(numbers, [&[4, 10][..], &[5], &[6], &[7], &[8], &[9], &[11], &[12], &[13]]);
    assert!(errors(&sheet).iter().all(|error| !error.contains("hunter") && !error.contains(KEY)));
}

#[test]
fn an_unclosed_quote_in_a_remark_hides_no_rows() {
    for rest in ["b,fine\n", "b,\"3 inch\nc,fine\n"] {
        let sheet = read(&format!("client id,remarks\na,\"5 inch\n{rest}"));
        assert_eq!(errors(&sheet), ["row 2: a cell contains a line break; is a quote missing?"]);
    }
}

#[test]
fn unknown_columns_wait_for_a_choice_and_secrets_need_their_own() {
    let text = "#,Client ID,Device ID,Status,WiFi password,Site,\n1,a,x,installed,hunter,Oslo,";
    let choose = |labels: &[&str], skip: &[&str], unknown| {
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
        Sheet::read(
            text.as_bytes(),
            &SheetOptions { labels: owned(labels), skip: owned(skip), unknown, ..with_labels() },
        )
    };

    let undecided = choose(&[], &[], None);
    assert_eq!(kinds(&undecided), ["unknown", "client_id", "unknown", "unknown", "unknown", "unknown"]);
    assert!(undecided.columns[4].examples.is_empty());

    let labelled = choose(&["status"], &["#1"], Some(UnknownColumns::Label));
    assert_eq!(Vec::from_iter(labelled.unknown_columns().map(|column| column.number)), [5]);
    assert_eq!(rows(&labelled), ["a - - device_id=x status=installed site=Oslo"]);

    assert_eq!(rows(&choose(&["site"], &["status"], Some(UnknownColumns::Skip))), ["a - - site=Oslo"]);
    assert_eq!(errors(&choose(&["city"], &["status"], None)), ["the sheet has no column \"city\""]);
}

#[test]
fn a_header_that_suggests_a_secret_is_no_label_by_default() {
    let headers = "PrivateKey,SharedAccessKey,NwkSKey (hex),DevicePwd,SimPIN,PUK2,OTP,Activation code,Connection String,Kennwort,\
                   Mot de passe,Contraseña,Wachtwoord,Senha,密码";
    for header in headers.split(',') {
        let sheet = read(&format!("client id,{header},Shipping\na,hunter,air"));
        assert_eq!(rows(&sheet), ["a - - shipping=air"], "{header}");
        assert!(sheet.columns[1].examples.is_empty(), "{header}");
    }
}

#[test]
fn an_ignored_column_that_may_hold_the_passwords_is_a_warning() {
    for unknown in [None, Some(UnknownColumns::Label), Some(UnknownColumns::Skip)] {
        let sheet = Sheet::read(b"client id,Password (MQTT)\na,hunter", &SheetOptions { unknown, ..with_labels() });
        assert!(sheet.warnings.concat().contains("--password-column"));
    }

    for text in ["client id,password,WiFi password\na,hunter,x", "client id,SIM PIN\na,1234"] {
        assert!(read(text).warnings.is_empty(), "{text}");
    }
}

#[test]
fn a_password_cannot_be_a_label() {
    let options = SheetOptions { labels: vec!["password".to_owned()], ..SheetOptions::default() };
    let sheet = Sheet::read(b"client id,password\na,hunter", &options);
    assert!(errors(&sheet)[0].contains("cannot be a label"));
    assert_eq!(rows(&sheet), ["a a hunter"]);
}

#[test]
fn the_label_of_the_fleet_alone_replaces_no_stored_labels() {
    let options = SheetOptions { fleet: Some("meters".to_owned()), replace_labels: true, ..with_labels() };
    let sheet = Sheet::read(b"client id,site,fleet\na,oslo,\nb,,\nc,,pumps", &options);
    assert_eq!(rows(&sheet), ["a - - site=oslo fleet=meters", "b - - fleet=meters"]);
    assert_eq!(Vec::from_iter(sheet.rows.iter().map(|row| row.identity.merge_properties)), [None, Some(true)]);
    assert!(errors(&sheet)[0].starts_with("row 4: the row is in the fleet \"pumps\""));
}

#[test]
fn rounded_numbers_are_warnings_unless_the_column_has_an_exact_one() {
    let sheet = read(
        "client id,serial,iccid,imsi\na,1.2E+11,8949020000123450000,1234567890123450\nb,p,8949020000123460000,1234567890123451",
    );

    let subjects: Vec<_> = sheet.warnings.iter().filter_map(|warning| warning.split("\" ").next()).collect();
    assert_eq!(subjects, ["rows 2-3: \"iccid", "row 2: \"serial"]);
    assert!(sheet.errors.is_empty());
}

#[test]
fn a_password_that_a_spreadsheet_destroyed_is_an_error() {
    let sheet = read("client id,password\na,1.23457E+11\nb,#NAME?\nc,=hunter\nd,-hunter");
    assert_eq!(rows(&sheet), ["c c =hunter", "d d -hunter"]);

    let error = errors(&sheet).concat();
    assert!(error.starts_with("rows 2-3: the password looks like"), "{error}");
    assert!(!error.contains("E+11") && !error.contains("#NAME?") && sheet.warnings.is_empty(), "{error}");
}

#[test]
fn a_file_that_is_no_sheet_has_one_error() {
    let dump = vec![b','; LINE_BYTES_MAX + 1];
    for (bytes, cause) in [
        (&b"PK\x03\x04"[..], "workbook"),
        (b"a,b\n1,2", "no header"),
        (b"client id\n\xfc", "UTF-8"),
        (&dump, "256 KiB"),
    ] {
        assert!(errors(&Sheet::read(bytes, &with_labels())).concat().contains(cause), "{cause}");
    }
}

#[test]
fn the_text_marks_of_an_export_are_not_part_of_the_client_ids() {
    let sheet = Sheet::read(b"client_id,rejected_at\n'861234000000001,\n'=a,\n'quoted',\n", &SheetOptions::default());
    assert_eq!(sheet.client_ids, ["861234000000001", "=a", "'quoted'"]);
}

#[test]
fn only_an_exported_roll_call_loses_its_apostrophes() {
    assert_eq!(rows(&read("client_id,property.floor\n'007,'01")), ["'007 - - floor='01"]);
    assert_eq!(rows(&read("client_id,username,rejected_at,property.floor\n'007,'08,,'01")), ["007 08 - floor=01"]);
}

#[test]
fn two_stray_quotes_hide_no_rows() {
    for body in [
        "a,p,Oslo,\"\nb,hunter,Oslo,\"\n",
        "a,p,Oslo,\"5 inch\r\nb,hunter,Oslo,ok\r\nc,hunter,Oslo,pipe 3\"\r\n",
        "a,p,\",cellar\nb,hunter,\",roof\n",
    ] {
        let error = errors(&read(&format!("client id,password,site,remarks\n{body}"))).concat();
        assert!(error.starts_with("row 2: ") && error.contains("stray quote") && !error.contains("hunter"), "{body}");
    }
}

#[test]
fn stray_quotes_hide_no_rows_of_two_columns() {
    let error = errors(&read("Client ID,Site\nm1,\"oslo\nm2,bergen\nm3,bodo\"\nm4,alta\n")).concat();
    assert!(error.starts_with("row 2: ") && error.contains("stray quote"), "{error}");
}

#[test]
fn a_remark_may_have_several_lines_and_its_example_is_the_first() {
    let sheet = read("client id,remarks,site\na,\"cellar, left\nring, then wait\",Oslo");
    assert_eq!(rows(&sheet), ["a - - remarks=cellar, left ring, then wait site=Oslo"]);
    assert_eq!(sheet.columns[1].examples, ["cellar, left"]);
}

#[test]
fn a_short_row_is_a_warning_only_among_complete_rows() {
    let sheet = read("client id,password,site,\na,p,Oslo\nb,Oslo\nc,p,");
    assert!(sheet.warnings.concat().starts_with("row 3: the row has fewer cells") && sheet.errors.is_empty());
    assert!(read("client id,password,site\na,p\nb,p\nc,p,Oslo").warnings.is_empty());
}

#[test]
fn invisible_characters_in_names_are_warnings() {
    let sheet = read("client id,user,password\na\u{200b},,p\nb,b\u{a0}1,p\nc 1,,p");
    let subjects: Vec<_> = sheet.warnings.iter().filter_map(|warning| warning.split(" contains").next()).collect();
    assert_eq!(subjects, ["row 2: the client id", "row 3: the user name"]);
    assert!(sheet.warnings[0].contains("U+200B"));
}

#[test]
fn other_spellings_of_a_label_value_are_a_bounded_number_of_warnings() {
    let sheet = read("client id,site,model\na,Köln,KÖLN\nb,köln,\nc,Ko\u{308}ln,\nd,Köln,");
    let numbers: Vec<_> = sheet.warnings.iter().filter_map(|warning| warning.split(':').next()).collect();
    assert_eq!(numbers, ["row 3", "row 4"]);

    let pairs: Vec<_> = (0..30).map(|n| format!("a{n},x{n}\nb{n},X{n}\n")).collect();
    assert_eq!(read(&format!("client id,site\n{}", pairs.concat())).warnings.len(), 11);
}
