//! Patterns, which Confluent reads as Java does. They are translated at once, which tells whether they are well formed and what they
//! will cost, and compiled when first used. What only Java understands is refused in a new schema. In a stored one it is an error when it
//! is to be applied.

use std::sync::OnceLock;

use fancy_regex::{Expr, Regex, RegexBuilder};
use ottla_pattern::java::{self, Kind, Repetition, Token};

use super::excerpt;
use crate::Error;

/// The states of the automata of all patterns of a schema. `.{0,1000}` has 8,000.
pub(super) const SIZE_MAX: usize = 800_000;
/// An automaton has a copy of a class for each count of `{1,255}`. Above this size, counting while backtracking is preferred.
const UNROLLED_SIZE_MAX: usize = 10_000;
/// In such a pattern, smaller repetitions than this are still copied.
const COUNTED_SIZE_MIN: usize = 2000;
/// And so are those that must match more often than this.
const COUNTED_MIN_MAX: usize = 1000;
/// Wrapping nested groups so that they are counted takes quadratic time.
const COUNTED_SOURCE_BYTES_MAX: usize = 10_000;
/// What even the smallest compiled pattern holds, counted as states.
const BASE_SIZE: usize = 100;
/// To ignore case in a class beyond ASCII, all its characters are visited.
const FOLDING_SIZE: usize = 5000;
/// What a range with characters of all lengths in UTF-8 adds to a class.
const WIDE_RANGE_SIZE: usize = 7;
/// What a Unicode property adds to a class.
const PROPERTY_SIZE: usize = 499;
const BYTES_PER_STATE_MAX: usize = 400;
const CACHE_BYTES_MAX: usize = 2 << 20;
/// A match does not tell how often it went back. So it is tried with each of these limits, and pays for what it may use.
const BACKTRACKS: [usize; 6] = [100, 1000, 10_000, 100_000, 1_000_000, 10_000_000];

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) source: String,
    translated: String,
    cost: Cost,
    backtracks: bool,
    reach: Reach,
    affordable: bool,
    compiled: [OnceLock<Option<Box<Regex>>>; BACKTRACKS.len()],
}

impl Pattern {
    /// The error says why the pattern is malformed.
    pub(super) fn new(source: &str, size_left: &mut usize) -> Result<Self, String> {
        let mut pattern = Self::translate(source, false)?;
        // Without an anchor, counting starts again at each character.
        if source.len() <= COUNTED_SOURCE_BYTES_MAX
            && pattern.size() > UNROLLED_SIZE_MAX
            && (source.starts_with('^') || pattern.total_size() > *size_left / 2)
        {
            pattern = std::cmp::min_by_key(pattern, Self::translate(source, true)?, Self::total_size);
        }
        pattern.affordable =
            size_left.checked_sub(pattern.total_size()).map(|left| *size_left = left).is_some();
        Ok(pattern)
    }

    fn translate(source: &str, counts: bool) -> Result<Self, String> {
        let mut estimator = Estimator { counts, ..Estimator::default() };
        // JSON is Unicode, so `(?i)` applies to all letters. What is not supported shows when the pattern is compiled.
        java::translate(&format!("(?u){source}"), |token| estimator.add(token))?;
        let Estimator { out: translated, total: mut cost, backtracks, reach, groups, overhead, .. } =
            estimator;
        // A search keeps the ends of each group for each state.
        cost.size = (cost.size.saturating_mul(4 + groups) / 4).saturating_add(overhead + BASE_SIZE);
        Ok(Self {
            source: source.to_owned(),
            translated,
            cost,
            backtracks,
            reach,
            affordable: false,
            compiled: Default::default(),
        })
    }

    /// With all the forms in which it may be compiled.
    fn total_size(&self) -> usize {
        self.size().saturating_mul(if self.backtracks { BACKTRACKS.len() } else { 1 })
    }

    pub(super) fn check_compiles(&self) -> Result<(), Error> {
        self.check_size()?;
        self.regex(0).map(drop)
    }

    pub(super) fn check_size(&self) -> Result<(), Error> {
        if self.affordable {
            return Ok(());
        }
        Err(Error::Limit(format!(
            "with \"{}\", its patterns have more than {SIZE_MAX} states; \"maxLength\" is cheaper than a large count",
            excerpt(&self.source)
        )))
    }

    /// The steps of compiling it.
    pub(super) fn size(&self) -> usize {
        self.cost.size
    }

    /// Whether it matches anywhere in `text`. `pay` takes the steps beforehand.
    pub(super) fn is_match(
        &self,
        text: &str,
        mut pay: impl FnMut(usize) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        self.check_size()?;
        let at_once = self.cost.positions.min(self.cost.width + text.len());
        let pass = 1 + (text.len() + 1).saturating_mul(at_once + 4) / 64;
        let Reach { scanned, counted } = self.reach;
        let backtrack =
            1 + text.len().min(scanned.max(self.cost.positions)) / 256 + text.len().min(counted) / 4;
        for (attempt, limit) in BACKTRACKS.into_iter().enumerate() {
            let backtracking = if self.backtracks { limit.saturating_mul(backtrack) / 4 } else { 0 };
            pay(pass.saturating_add(backtracking))
                .map_err(|error| Error::Limit(self.failure(&format!("is too costly here: {error}"))))?;
            if let Ok(found) = self.regex(attempt)?.is_match(text) {
                return Ok(found);
            }
        }
        Err(Error::Limit(self.failure("takes too many steps")))
    }

    fn regex(&self, attempt: usize) -> Result<&Regex, Error> {
        let regex = self.compiled[attempt].get_or_init(|| {
            let (mut builder, bytes) =
                (RegexBuilder::new(&self.translated), self.size() * BYTES_PER_STATE_MAX);
            builder.backtrack_limit(BACKTRACKS[attempt]).delegate_size_limit(bytes);
            // The cache of each thread would grow to megabytes, for each pattern.
            builder.delegate_dfa_size_limit(CACHE_BYTES_MAX.min(bytes)).build().ok().map(Box::new)
        });
        regex.as_deref().ok_or_else(|| Error::Invalid(self.failure("uses syntax that is not supported")))
    }

    fn failure(&self, reason: &str) -> String {
        format!("the pattern \"{}\" {reason}", excerpt(&self.source))
    }
}

/// How many characters a match may read and give up again for the price of going back once.
#[derive(Clone, Copy, Debug, Default)]
struct Reach {
    /// By an automaton or a back reference.
    scanned: usize,
    /// One by one, which is much slower.
    counted: usize,
}

/// A character, class or group, which a repetition may follow.
#[derive(Clone, Copy, Default)]
struct Operand {
    cost: Cost,
    /// Where it begins in the translation; `None` once it is repeated.
    start: Option<usize>,
    is_group: bool,
    /// The lookarounds and atomic groups before it.
    atomics: usize,
}

/// A group that is not closed yet.
struct Open {
    group: Operand,
    before: Cost,
    was_atomic: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    /// Its characters and classes, with counted repetitions written out: the most that are tried at one place of a text.
    positions: usize,
    /// The same without the repetitions of a single one, which come into play only as the text goes on.
    width: usize,
    size: usize,
}

impl Cost {
    const ASCII: Self = Self::single(1);

    const fn single(size: usize) -> Self {
        Self { positions: 1, width: 1, size }
    }

    fn add(&mut self, other: Self, times: usize) {
        self.width = self.width.saturating_add(other.width.saturating_mul(times));
        self.positions = self.positions.saturating_add(other.positions.saturating_mul(times));
        self.size = self.size.saturating_add(other.size.saturating_mul(times));
    }
}

/// Joins the tokens of a pattern, and adds up their cost.
#[derive(Default)]
struct Estimator {
    out: String,
    /// Of the innermost open group so far, or of the pattern.
    total: Cost,
    outer: Vec<Open>,
    last: Operand,
    backtracks: bool,
    /// Whether large repetitions are counted.
    counts: bool,
    reach: Reach,
    /// The lookarounds and atomic groups so far, and whether it is within one.
    atomics: usize,
    is_atomic: bool,
    groups: usize,
    /// Size that no repetition multiplies.
    overhead: usize,
}

impl Estimator {
    fn add(&mut self, Token { mut text, kind }: Token) {
        let mut operand =
            Operand { start: Some(self.out.len()), atomics: self.atomics, ..Operand::default() };
        operand.cost = match kind {
            Kind::Repetition(repetition) => return self.repeat(&text, repetition),
            Kind::Sign(sign) => Cost::single(sign.len_utf8()),
            Kind::Anchor | Kind::Separator => Cost::ASCII,
            Kind::Class { wide_ranges, properties, folds } => {
                self.overhead += if folds { FOLDING_SIZE * properties.max(wide_ranges.min(1)) } else { 0 };
                Cost::single(1 + wide_ranges * WIDE_RANGE_SIZE + properties * PROPERTY_SIZE)
            }
            Kind::Open { is_atomic } => {
                self.open(Operand { is_group: true, ..operand }, is_atomic);
                Cost::ASCII
            }
            Kind::Close => {
                let open = self.outer.pop().expect("the translator closes only open groups");
                (operand, self.is_atomic) = (open.group, open.was_atomic);
                std::mem::replace(&mut self.total, open.before)
            }
            Kind::WordBoundary { is_negated } => {
                // The library's own boundary knows all letters, and is much cheaper than the lookarounds of the translation.
                text = (if is_negated { r"\B" } else { r"\b" }).to_owned();
                self.backtracks = true;
                Cost::single(BASE_SIZE)
            }
            Kind::Backtracking => {
                (self.backtracks, self.reach.scanned) = (true, usize::MAX);
                Cost::single(BASE_SIZE)
            }
        };
        self.out += &text;
        self.total.add(operand.cost, 1);
        self.last = operand;
    }

    fn open(&mut self, group: Operand, is_atomic: bool) {
        self.outer.push(Open { group, before: std::mem::take(&mut self.total), was_atomic: self.is_atomic });
        self.groups += 1;
        if is_atomic {
            (self.atomics, self.is_atomic) = (self.atomics + 1, true);
            // It is compiled on its own.
            self.overhead += BASE_SIZE;
            self.backtracks = true;
        }
    }

    fn repeat(&mut self, text: &str, repetition: Repetition) {
        let more = self.copies(repetition).saturating_sub(1);
        self.out += text;
        self.backtracks |= repetition.is_possessive;
        let repeated = self.last.cost;
        let copy = if repeated.width == 1 { Cost { width: 0, ..repeated } } else { repeated };
        self.total.add(copy, more);
        self.last.cost.add(copy, more);
        (self.last.start, self.last.is_group) = (None, true);
    }

    /// How many copies of the last operand the automaton needs. If they are too many, it is rewritten so that it is counted instead.
    fn copies(&mut self, Repetition { min, max, is_possessive }: Repetition) -> usize {
        let Operand { cost: repeated, start, is_group, atomics } = self.last;
        let has_atomic = self.atomics > atomics;
        let (copies, goes_back_at_once) = (max.unwrap_or(min), self.is_atomic || is_possessive);
        // A loop around a lookaround is no automaton's: it goes back round by round.
        if is_possessive || (max.is_none() && (goes_back_at_once || !has_atomic)) {
            self.reach.scanned = usize::MAX;
        }
        // What a group counts is given up at once if the group must match several times, or is possessive.
        if is_group && self.reach.counted > 0 && (min > 1 || is_possessive) {
            self.reach.counted = usize::MAX;
        }
        let is_large = copies > 1
            && min <= if is_group { 1 } else { COUNTED_MIN_MAX }
            && repeated.size.saturating_mul(copies) > COUNTED_SIZE_MIN;
        let advances =
            |start: usize| Expr::parse_tree(&self.out[start..]).is_ok_and(|it| always_reads(&it.expr));
        let Some(start) = start.filter(|start| self.counts && is_large && advances(*start)) else {
            return copies;
        };
        // An atomic group around nothing, or one character, changes nothing except that the library counts the repetitions.
        let (before, after) = if is_group { ("(?:", "(?>))") } else { ("(?>", ")") };
        self.out += after;
        self.out.insert_str(start, before);
        self.backtracks = true;
        self.overhead += BASE_SIZE;
        self.reach.counted = self.reach.counted.saturating_add(if goes_back_at_once {
            max.unwrap_or(usize::MAX)
        } else {
            min.max(1)
        });
        1
    }
}

/// Only then does the length of the text bound the rounds of a counted repetition.
fn always_reads(expr: &Expr) -> bool {
    match expr {
        Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => true,
        Expr::Concat(parts) => parts.iter().any(always_reads),
        Expr::Alt(branches) => branches.iter().all(always_reads),
        Expr::Group(inner) => always_reads(inner),
        Expr::AtomicGroup(child) | Expr::Repeat { child, lo: 1.., .. } => always_reads(child),
        _ => false,
    }
}
