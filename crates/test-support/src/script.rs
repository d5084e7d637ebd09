//! For the tests of machines: scripts that are compared as text, and random numbers for schedules.

use std::collections::BTreeMap;

/// Lines of a script that begin with `>` are events, and the lines below each are what `run` has to return for it.
#[track_caller]
pub fn compare(text: &str, mut run: impl FnMut(&str) -> Vec<String>) {
    let mut found = String::new();
    let mut expected = String::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        expected.push_str(line);
        expected.push('\n');
        if let Some(event) = line.strip_prefix("> ") {
            found.push_str(line);
            found.push('\n');
            for out in run(event) {
                found.push_str(&out);
                found.push('\n');
            }
        }
    }
    assert_eq!(found, expected, "\nfound:\n{found}\nexpected:\n{expected}");
}

/// What follows the verb of an event: a subject, and `key=value` pairs.
pub struct Words<'a> {
    pub subject: &'a str,
    all: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    /// The verb, and the rest.
    pub fn parse(event: &'a str) -> (&'a str, Self) {
        let mut words = event.split_whitespace();
        let verb = words.next().unwrap_or_default();
        let mut arguments = Self { subject: "", all: BTreeMap::new() };
        for word in words {
            match word.split_once('=') {
                Some((key, value)) => drop(arguments.all.insert(key, value)),
                None => arguments.subject = word,
            }
        }
        (verb, arguments)
    }

    pub fn text(&self, key: &str) -> Option<&'a str> {
        self.all.get(key).copied()
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.all.iter().map(|(key, value)| (*key, *value))
    }

    pub fn str<T: From<&'a str>>(&self, key: &str) -> T {
        self.text(key).unwrap_or_default().into()
    }

    pub fn number<T: std::str::FromStr>(&self, key: &str, default: T) -> T {
        self.text(key).map_or(default, |text| text.parse().ok().expect("a number"))
    }

    pub fn list(&self, key: &str, separator: char) -> impl Iterator<Item = &'a str> + use<'a> {
        self.text(key).into_iter().flat_map(move |text| text.split(separator)).filter(|part| !part.is_empty())
    }
}

/// xorshift64*: equal seeds give equal schedules.
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) % end
    }
}
