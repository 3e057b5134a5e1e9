//! Recognizes the columns that may hold secrets. Every viewer can read labels, so these become one only by their name.

use rollcall_text_files::column_key;
use std::collections::HashSet;

const SECRET_ENDINGS: [&str; 8] = ["key", "psk", "pin", "puk", "hash", "otp", "opc", "adm"];
const SECRET_PARTS: [&str; 17] = [
    "secret",
    "token",
    "credential",
    "apikey",
    "appkey",
    "accesskey",
    "privatekey",
    "sessionkey",
    "connectionstring",
    "onetime",
    "activationcode",
    // The main part of an eSIM's activation code.
    "matchingid",
    "accesscode",
    "claimcode",
    "pincode",
    "pukcode",
    "schlüssel",
];
const PASSWORD_ENDINGS: [&str; 3] = ["pass", "pw", "pwd"];
const PASSWORD_PARTS: [&str; 16] = [
    "passw",
    "passphrase",
    "passcode",
    "kennwort",
    "motdepasse",
    "contraseña",
    "contrasena",
    "wachtwoord",
    "senha",
    "lösenord",
    "hasło",
    "пароль",
    "密码",
    "密碼",
    "パスワード",
    "비밀번호",
];

/// A column with one of these words in its header may have a different value for each device without being secret.
const IDENTIFIER_ENDINGS: [&str; 12] =
    ["id", "serial", "number", "name", "tag", "imei", "imsi", "msisdn", "mac", "eui", "vin", "address"];
/// With fewer values, any column may lack repetitions.
const RANDOM_VALUES_MIN: usize = 3;
const RANDOM_CHARS_MIN: usize = 6;
/// 128 bits, in hexadecimal.
const KEY_DIGITS_MIN: usize = 32;
/// Names and dates share their first characters.
const COMMON_PREFIX_CHARS: usize = 3;

/// Returns true if the header contains one of the parts, or has a word with one of the endings, as in `SimPIN2`.
fn header_matches(name: &str, endings: &[&str], parts: &[&str]) -> bool {
    let key = column_key(name);
    if parts.iter().any(|part| key.contains(*part)) {
        return true;
    }

    let has_ending = |word: &str| endings.iter().any(|ending| word.ends_with(*ending));
    has_ending(&key) || name.to_lowercase().split(|c: char| !c.is_alphabetic()).any(has_ending)
}

pub(super) fn suggests_password(name: &str) -> bool {
    header_matches(name, &PASSWORD_ENDINGS, &PASSWORD_PARTS)
}

/// `values` are the column's first cells that are not empty.
pub(super) fn may_be_secret(name: &str, values: &[&str]) -> bool {
    suggests_password(name)
        || header_matches(name, &SECRET_ENDINGS, &SECRET_PARTS)
        || ((look_random(values) || values.iter().any(is_key)) && !header_matches(name, &IDENTIFIER_ENDINGS, &[]))
}

fn is_key(value: &&str) -> bool {
    value.len() >= KEY_DIGITS_MIN && value.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn look_random(values: &[&str]) -> bool {
    let is_code = |value: &&str| value.len() >= RANDOM_CHARS_MIN && !value.contains(char::is_whitespace);
    let prefixes: HashSet<String> = values.iter().map(|it| it.chars().take(COMMON_PREFIX_CHARS).collect()).collect();

    // Coordinates, addresses and links all have punctuation.
    values.len() >= RANDOM_VALUES_MIN
        && values.iter().all(is_code)
        && values.iter().any(|value| value.contains(|c: char| c.is_ascii_digit()))
        && !values.iter().all(|value| value.contains(['.', ':', '@', '/']))
        && prefixes.len() > values.len() / 2
}
