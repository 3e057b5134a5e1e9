//! Templates with variables that the caller defines.

use rollcall_expression::{Template, TemplateError};

fn parse(text: &str) -> Result<Template<()>, TemplateError> {
    Template::parse(text, |name| (name == "v").then_some(()))
}

#[test]
fn values_are_substituted_once_and_other_text_is_kept() {
    let template = parse("$ {v} $${v}}${v}").unwrap();
    assert_eq!(template.render(|()| Some("${v}")).unwrap(), "$ {v} $${v}}${v}");
    assert_eq!(template.render(|()| Some("é")).unwrap(), "$ {v} $é}é");
    assert_eq!(template.render(|()| None::<&str>), None);
}

#[test]
fn a_truncated_result_is_a_prefix_that_ends_at_a_character_boundary() {
    let template = parse("a${v}b").unwrap();
    for (bytes_max, expected) in ["", "a", "a", "aé", "aéb", "aéb"].into_iter().enumerate() {
        assert_eq!(template.render_truncated(bytes_max, |()| Some("é")).unwrap(), expected);
    }
    assert_eq!(template.render_truncated(0, |()| None), None);
}

#[test]
fn an_error_gives_the_position_of_the_placeholder() {
    assert_eq!(parse("é${v}${v"), Err(TemplateError::Unclosed { position: 6 }));
    assert_eq!(parse("é${w}"), Err(TemplateError::Unknown { position: 2, name: "w".into() }));
}
