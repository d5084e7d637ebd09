//! The values of `format` that Confluent's serializers check. From draft 2019-09 on, a format is only a remark.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use super::model::Draft;

type Check = fn(&str) -> bool;

/// Each with the draft that brought it.
const FORMATS: [(&str, Draft, Check); 12] = [
    ("date-time", Draft::V4, |text| {
        text.split_once(['T', 't']).is_some_and(|(date, time)| is_date(date) && is_time(time))
    }),
    ("email", Draft::V4, is_email),
    ("hostname", Draft::V4, is_hostname),
    ("ipv4", Draft::V4, |text| text.parse::<Ipv4Addr>().is_ok()),
    ("ipv6", Draft::V4, |text| text.parse::<Ipv6Addr>().is_ok()),
    ("uri", Draft::V4, |text| has_scheme(text) && is_uri_reference(text)),
    ("json-pointer", Draft::V6, is_pointer),
    ("uri-reference", Draft::V6, is_uri_reference),
    ("uri-template", Draft::V6, is_uri_template),
    ("date", Draft::V7, is_date),
    ("time", Draft::V7, is_time),
    ("relative-json-pointer", Draft::V7, is_relative_pointer),
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Format(usize);

impl Format {
    pub(super) fn named(name: &str, draft: Draft) -> Option<Self> {
        FORMATS
            .iter()
            .position(|&(known, since, _)| known == name && since <= draft && !draft.is_modern())
            .map(Self)
    }

    pub(super) fn name(self) -> &'static str {
        FORMATS[self.0].0
    }

    pub(super) fn fits(self, text: &str) -> bool {
        FORMATS[self.0].2(text)
    }
}

/// Takes `before`, and a number with as many digits as the end of its range.
fn number(text: &mut &str, before: &str, range: RangeInclusive<u32>) -> Option<u32> {
    let digits;
    (digits, *text) = text.strip_prefix(before)?.split_at_checked(range.end().ilog10() as usize + 1)?;
    digits.parse().ok().filter(|number| range.contains(number) && !digits.starts_with('+'))
}

fn after_digits(text: &str) -> Option<&str> {
    Some(text.trim_start_matches(|digit: char| digit.is_ascii_digit())).filter(|rest| rest.len() < text.len())
}

fn is_date(mut text: &str) -> bool {
    let days = match (number(&mut text, "", 0..=9999), number(&mut text, "-", 1..=12)) {
        (None, _) | (_, None) => return false,
        (Some(year), Some(2)) => 28 + u32::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        (_, Some(4 | 6 | 9 | 11)) => 30,
        _ => 31,
    };
    number(&mut text, "-", 1..=days).is_some() && text.is_empty()
}

fn is_time(mut text: &str) -> bool {
    let hour_and_minute =
        |text: &mut &str| number(text, "", 0..=23).and_then(|_| number(text, ":", 0..=59)).is_some();
    if !hour_and_minute(&mut text) || number(&mut text, ":", 0..=60).is_none() {
        return false;
    }
    let zone = text.strip_prefix('.').and_then(after_digits).unwrap_or(text);
    matches!(zone, "Z" | "z")
        || zone
            .strip_prefix(['+', '-'])
            .is_some_and(|mut offset| hour_and_minute(&mut offset) && offset.is_empty())
}

fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|letter| letter.is_alphanumeric() || letter == '-')
    };
    text.len() <= 253 && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
}

fn is_email(text: &str) -> bool {
    let Some((user, host)) = text.rsplit_once('@') else { return false };
    let is_word = |word: &str| {
        !word.is_empty() && !word.contains(|sign: char| sign.is_control() || " \"(),:;<>@[\\]".contains(sign))
    };
    let is_quoted = user.strip_prefix('"').is_some_and(|rest| rest.ends_with('"'));
    let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    (is_quoted || user.split('.').all(is_word))
        && address.map_or_else(
            || is_hostname(host),
            |address| address.trim_start_matches("IPv6:").parse::<core::net::IpAddr>().is_ok(),
        )
}

fn has_scheme(text: &str) -> bool {
    let rest = text.trim_start_matches(|sign: char| sign.is_ascii_alphanumeric() || "+-.".contains(sign));
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && rest.starts_with(':')
}

/// As in Java, it may have letters beyond ASCII.
fn is_uri_reference(text: &str) -> bool {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    !text.contains(|sign: char| sign.is_control() || sign.is_whitespace() || "\"<>\\^`{|}".contains(sign))
        && text.split('%').skip(1).all(is_escape)
        && text.matches('#').count() <= 1
}

/// Its braces come in pairs, none within another.
fn is_uri_template(text: &str) -> bool {
    text.split('{').enumerate().all(|(index, part)| part.matches('}').count() == index.min(1))
}

fn is_pointer(text: &str) -> bool {
    (text.is_empty() || text.starts_with('/'))
        && text.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']))
}

fn is_relative_pointer(text: &str) -> bool {
    text.strip_prefix('0').or_else(|| after_digits(text)).is_some_and(|rest| rest == "#" || is_pointer(rest))
}
