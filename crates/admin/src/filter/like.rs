//! The patterns of `like`. Matching takes linear time, because console users choose both patterns and data.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use super::quoted;

/// Maximum length of a pattern that contains the wildcard `_`: each character needs a bit of the state.
const AUTOMATON_CHARACTERS_MAX: usize = 127;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Pattern {
    text: String,
    escape: Option<char>,
    ignores_case: bool,
    matcher: Matcher,
}

#[derive(Clone, Debug, PartialEq)]
enum Matcher {
    /// The texts between the `%` signs of a pattern without `_`.
    Segments(Vec<String>),
    Automaton(Automaton),
}

/// The shift-and algorithm. Bit N of the state is set if the first N characters of the pattern have matched.
#[derive(Clone, Debug, Default, PartialEq)]
struct Automaton {
    /// The states that each character advances. `None` stands for every character.
    advances: BTreeMap<Option<char>, u128>,
    /// The states that are followed by `%`.
    loops: u128,
    length: usize,
}

impl Pattern {
    pub fn new(text: &str, escape: Option<char>, ignores_case: bool) -> Result<Pattern, String> {
        let fold = |character| if ignores_case { lower_case(character) } else { character };
        let (mut segments, mut segment, mut characters) = (Vec::new(), Vec::new(), text.chars());
        while let Some(character) = characters.next() {
            match character {
                _ if Some(character) == escape => {
                    let escaped = characters.next().ok_or("the pattern ends with its escape character")?;
                    segment.push(Some(fold(escaped)));
                }
                '%' => segments.push(std::mem::take(&mut segment)),
                '_' => segment.push(None),
                _ => segment.push(Some(fold(character))),
            }
        }
        segments.push(segment);
        let texts: Option<Vec<String>> =
            segments.iter().map(|segment| segment.iter().copied().collect()).collect();
        let matcher = match texts {
            Some(texts) => Matcher::Segments(texts),
            None => Matcher::Automaton(Automaton::new(&segments)?),
        };
        Ok(Pattern { text: text.to_owned(), escape, ignores_case, matcher })
    }

    pub fn containing(text: &str) -> Pattern {
        let escaped = text.replace('!', "!!").replace('%', "!%").replace('_', "!_");
        Pattern::new(&format!("%{escaped}%"), Some('!'), false).expect("every special character is escaped")
    }

    pub fn matches(&self, text: &str) -> bool {
        let folded: Option<String> = self.ignores_case.then(|| text.chars().map(lower_case).collect());
        let text = folded.as_deref().unwrap_or(text);
        match &self.matcher {
            Matcher::Automaton(automaton) => automaton.matches(text),
            Matcher::Segments(segments) => {
                let [first, middle @ .., last] = &segments[..] else { return segments[0] == text };
                let rest = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
                rest.and_then(|rest| {
                    middle.iter().try_fold(rest, |rest, segment| Some(rest.split_once(segment)?.1))
                })
                .is_some()
            }
        }
    }
}

impl Automaton {
    fn new(segments: &[Vec<Option<char>>]) -> Result<Automaton, String> {
        if segments.iter().flatten().count() > AUTOMATON_CHARACTERS_MAX {
            return Err(format!("a pattern with _ is limited to {AUTOMATON_CHARACTERS_MAX} characters"));
        }
        let mut automaton = Automaton::default();
        for (index, segment) in segments.iter().enumerate() {
            automaton.loops |= u128::from(index > 0) << automaton.length;
            for character in segment {
                *automaton.advances.entry(*character).or_default() |= 1 << automaton.length;
                automaton.length += 1;
            }
        }
        Ok(automaton)
    }

    fn matches(&self, text: &str) -> bool {
        let advances = |character| self.advances.get(&character).copied().unwrap_or(0);
        let always = advances(None);
        let end = text.chars().try_fold(1_u128, |state, character| {
            let next = ((state & (always | advances(Some(character)))) << 1) | (state & self.loops);
            (next != 0).then_some(next)
        });
        end.is_some_and(|state| state >> self.length == 1)
    }
}

fn lower_case(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

impl Display for Pattern {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", if self.ignores_case { "ilike" } else { "like" }, quoted(&self.text, '\''))?;
        self.escape.map_or(Ok(()), |escape| write!(out, " escape {}", quoted(&escape.to_string(), '\'')))
    }
}
