//! Prints and reads times in the formats of EMQX, Joda-Time and the JDK.

use crate::error::{Evaluated, RuleError, invalid};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// EMQX's placeholders as Joda's letters and their counts. `:` stands for an offset with seconds.
const PLACEHOLDERS: [(&str, char, usize); 13] = [
    ("Y", 'y', 4),
    ("y", 'y', 4),
    ("m", 'M', 2),
    ("d", 'd', 2),
    ("H", 'H', 2),
    ("M", 'm', 2),
    ("S", 's', 2),
    ("N", 'S', 9),
    ("6N", 'S', 6),
    ("3N", 'S', 3),
    ("z", 'Z', 1),
    (":z", 'Z', 2),
    ("::z", ':', 1),
];
const FIELD_WIDTH_MAX: usize = 19;
const NUMERIC: &str = "yYuMLdHkhKmsSn";

#[derive(Clone, Copy)]
enum Part {
    Literal(char),
    Field(char, usize),
}

pub(super) struct Format {
    parts: Vec<Part>,
    /// EMQX accepts a text that ends before or after its format.
    is_lenient: bool,
}

impl Format {
    pub(super) fn emqx(mut text: &str) -> Evaluated<Self> {
        let mut parts = Vec::new();
        while let Some((before, after)) = text.split_once('%') {
            let Some((name, letter, count)) = PLACEHOLDERS.into_iter().find(|(name, ..)| after.starts_with(name))
            else {
                return Err(unsupported(&format!("%{}", after.chars().next().unwrap_or(' '))));
            };
            parts.extend(before.chars().map(Part::Literal).chain([Part::Field(letter, count)]));
            text = &after[name.len()..];
        }

        parts.extend(text.chars().map(Part::Literal));
        Ok(Format { parts, is_lenient: true })
    }

    /// A format to print with.
    pub(super) fn joda(text: &str) -> Evaluated<Self> {
        Format::of_letters(text, |letter, count| {
            "GCYxweEyDMdaKhHkmsSZ".contains(letter) || (letter == 'z' && count < 4) || !letter.is_ascii_alphabetic()
        })
    }

    /// A format to read with.
    pub(super) fn jdk(text: &str) -> Evaluated<Self> {
        Format::of_letters(text, |letter, _| {
            NUMERIC.contains(letter) || "EaVzOXxZ".contains(letter) || !(letter.is_ascii_alphabetic() || letter == '[')
        })
    }

    fn of_letters(text: &str, is_supported: fn(char, usize) -> bool) -> Evaluated<Self> {
        let mut parts = Vec::new();
        let mut characters = text.chars().peekable();
        let mut is_quoted = false;
        while let Some(next) = characters.next() {
            if next == '\'' && characters.next_if_eq(&next).is_none() {
                is_quoted = !is_quoted;
                continue;
            }

            let is_field = !is_quoted && next.is_ascii_alphabetic();
            let count = 1 + std::iter::from_fn(|| characters.next_if(|one| is_field && *one == next)).count();
            if count > FIELD_WIDTH_MAX || !(is_quoted || is_supported(next, count)) {
                return Err(unsupported(&next.to_string().repeat(count.min(FIELD_WIDTH_MAX))));
            }

            parts.push(if is_field { Part::Field(next, count) } else { Part::Literal(next) });
        }

        Ok(Format { parts, is_lenient: false })
    }

    pub(super) fn print(&self, time: Timestamp, zone: &TimeZone) -> String {
        let local = zone.to_datetime(time);
        let info = zone.to_offset_info(time);
        let offset = |separator: &str, fields: usize| {
            let sign = if info.offset().is_negative() { '-' } else { '+' };
            let seconds = info.offset().seconds().abs();
            let all = [seconds / 3_600, seconds / 60 % 60, seconds % 60].map(|field| format!("{field:02}"));
            format!("{sign}{}", all[..fields].join(separator))
        };

        let print = |part: &Part| match *part {
            Part::Literal(literal) => literal.to_string(),
            Part::Field('z', _) if info.abbreviation().starts_with(char::is_alphabetic) => {
                info.abbreviation().to_owned()
            }
            Part::Field('Z', 1) => offset("", 2),
            Part::Field('Z', 2) | Part::Field('z', _) => offset(":", 2),
            Part::Field('Z', _) => zone.iana_name().map_or_else(|| offset(":", 2), str::to_owned),
            Part::Field(':', _) => offset(":", 3),
            Part::Field(letter, count) => print_field(local, letter, count),
        };

        self.parts.iter().map(print).collect()
    }

    /// `zone` applies if the text has none.
    pub(super) fn read(&self, text: &str, zone: TimeZone) -> Evaluated<Timestamp> {
        let mut reader = Reader { rest: text, fields: [1970, 1, 1, 0, 0, 0, 0], is_afternoon: None, zone: Some(zone) };
        let is_read =
            self.parts.iter().all(|part| (self.is_lenient && reader.rest.is_empty()) || reader.part(*part).is_some());
        let Some(zone) = &reader.zone else { return Err(RuleError::Failed("the time zone is unknown".to_owned())) };

        let local =
            reader.local().filter(|_| is_read && !text.is_empty() && (self.is_lenient || reader.rest.is_empty()));
        local
            .and_then(|local| zone.to_timestamp(local).ok())
            .ok_or_else(|| invalid("the time does not match its format"))
    }
}

fn unsupported(field: &str) -> RuleError {
    RuleError::Failed(format!("{field:?} is not supported in a time format"))
}

fn print_field(local: DateTime, letter: char, count: usize) -> String {
    let name = |name: &str| name[..if count < 4 { 3 } else { name.len() }].to_owned();
    let year = |year: i16| if count == 2 { year.rem_euclid(100) } else { year };
    let hour = i16::from(local.hour());
    let weekday = local.weekday().to_monday_one_offset();
    let number = match letter {
        'G' => return if local.year() > 0 { "AD" } else { "BC" }.to_owned(),
        'a' => return if hour < 12 { "AM" } else { "PM" }.to_owned(),
        'E' => return name(WEEKDAYS[weekday as usize - 1]),
        'M' if count > 2 => return name(MONTHS[local.month() as usize - 1]),
        'S' => return format!("{:0<count$.count$}", format!("{:09}", local.subsec_nanosecond())),
        'C' => local.year() / 100,
        'y' | 'Y' => year(local.year()),
        'x' => year(local.date().iso_week_date().year()),
        'w' => local.date().iso_week_date().week().into(),
        'e' => weekday.into(),
        'D' => local.day_of_year(),
        'M' => local.month().into(),
        'd' => local.day().into(),
        'H' => hour,
        'k' => (hour + 23) % 24 + 1,
        'K' => hour % 12,
        'h' => (hour + 11) % 12 + 1,
        'm' => local.minute().into(),
        _ => local.second().into(),
    };

    format!("{number:0count$}")
}

struct Reader<'a> {
    rest: &'a str,
    /// From the year to the nanosecond.
    fields: [i32; 7],
    is_afternoon: Option<bool>,
    zone: Option<TimeZone>,
}

impl<'a> Reader<'a> {
    fn take(&mut self, bytes_max: usize, wanted: impl Fn(&u8) -> bool) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.bytes().take(bytes_max).take_while(wanted).count());
        taken
    }

    fn number(&mut self, digits_max: usize) -> Option<i32> {
        self.take(digits_max, u8::is_ascii_digit).parse().ok()
    }

    fn name(&mut self, names: &[&str], count: usize) -> Option<i32> {
        let word = self.take(if count < 4 { 3 } else { usize::MAX }, u8::is_ascii_alphabetic);
        let is_word = |name: &&str| name.get(..3).filter(|_| count < 4).unwrap_or(name).eq_ignore_ascii_case(word);
        names.iter().position(is_word).map(|index| index as i32)
    }

    fn part(&mut self, part: Part) -> Option<()> {
        match part {
            Part::Literal(literal) => self.rest = self.rest.strip_prefix(literal)?,
            Part::Field('y' | 'Y' | 'u', 2) => self.fields[0] = 2_000 + self.number(2)?,
            Part::Field('y' | 'Y' | 'u', _) => self.fields[0] = self.number(4)?,
            Part::Field('M' | 'L', count @ 3..) => self.fields[1] = self.name(&MONTHS, count)? + 1,
            Part::Field('M' | 'L', _) => self.fields[1] = self.number(2)?,
            Part::Field('d', _) => self.fields[2] = self.number(2)?,
            Part::Field('H' | 'h' | 'K', _) => self.fields[3] = self.number(2)?,
            Part::Field('k', _) => self.fields[3] = self.number(2)? % 24,
            Part::Field('m', _) => self.fields[4] = self.number(2)?,
            Part::Field('s', _) => self.fields[5] = self.number(2)?,
            Part::Field('n', _) => self.fields[6] = self.number(9)?,
            Part::Field('S', count) => {
                self.fields[6] = format!("{:0<9.9}", self.take(count, u8::is_ascii_digit)).parse().ok()?
            }
            Part::Field('E', count) => return self.name(&WEEKDAYS, count).map(drop),
            Part::Field('a', _) => self.is_afternoon = Some(self.name(&["AM", "PM"], 1)? == 1),
            Part::Field(..) => {
                let name = self.take(usize::MAX, |next| next.is_ascii_alphanumeric() || b"+-:/_".contains(next));
                self.zone = parse_zone(Some(name).filter(|name| !name.is_empty())?);
            }
        }

        Some(())
    }

    fn local(&self) -> Option<DateTime> {
        let [year, month, day, hour, minute, second, nanosecond] = self.fields;
        let hour = self.is_afternoon.map_or(hour, |is_afternoon| hour % 12 + 12 * i32::from(is_afternoon));
        DateTime::new(year as i16, month as i8, day as i8, hour as i8, minute as i8, second as i8, nanosecond).ok()
    }
}

/// Parses an IANA name, or an offset such as `Z`, `+08`, `+0800` or `UTC+08:00`.
pub(super) fn parse_zone(text: &str) -> Option<TimeZone> {
    if matches!(text, "" | "Z" | "z" | "local") {
        return Some(TimeZone::UTC);
    }

    let offset = text.strip_prefix("UTC").or(text.strip_prefix("GMT")).unwrap_or(text);
    let Some(digits) = offset.strip_prefix(['+', '-']) else {
        return TimeZone::get(text).ok().filter(|zone| !zone.is_unknown());
    };

    let mut seconds = None;
    let mut units = [3_600, 60, 1].into_iter();
    for field in digits.split(':').flat_map(|group| group.as_bytes().rchunks(2).rev()) {
        let field: u8 = str::from_utf8(field).ok()?.parse().ok().filter(|field| *field < 60)?;
        *seconds.get_or_insert(0) += i32::from(field) * units.next()?;
    }

    Offset::from_seconds(if offset.starts_with('-') { -seconds? } else { seconds? }).ok().map(TimeZone::fixed)
}
