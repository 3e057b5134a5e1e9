//! The variants of the language.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    Rollcall,
    /// As in EMQX 5.
    Emqx,
    /// As in version 2016-03-23 of AWS IoT SQL.
    Aws,
}

impl Dialect {
    pub const ALL: [Dialect; 3] = [Dialect::Rollcall, Dialect::Emqx, Dialect::Aws];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Dialect::Rollcall => "rollcall",
            Dialect::Emqx => "emqx",
            Dialect::Aws => "aws",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Dialect::ALL.into_iter().find(|dialect| dialect.name().eq_ignore_ascii_case(name))
    }
}
