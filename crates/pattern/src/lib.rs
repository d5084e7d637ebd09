//! Regular expressions as Kafka's brokers read them: in the syntax of RE2/J, and matching whole names. Clients choose them, so compiling
//! one costs little whatever it is, and matching can be interrupted anywhere.
//!
//! Settings and JSON schemas use Java's syntax instead, for which there is the module `java`.

mod classes;
#[cfg(feature = "java")]
pub mod java;
mod parser;

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use regex_syntax::hir::{Class, Hir, HirKind, Look};

/// Longest expression.
pub const BYTES_MAX: usize = 4096;
/// Memory that an expression may take when it is compiled.
const COMPILED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes of a name that one [`Pattern::step`] reads. Each costs one pass over the compiled expression at most.
const STEP_BYTES: usize = 32;
const NEVER_GIVES_UP: &str = "no limit is set on clearing the cache";

/// The characters that names consist of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// As in the names of topics. Classes such as `\pL` are small then; a name with other characters never matches.
    Ascii,
    /// All.
    Unicode,
}

/// The expression in the syntax of the crate `regex`, for names in ASCII.
///
/// # Errors
/// Says in one line why it is invalid.
pub fn translate(text: &str) -> Result<String, String> {
    parser::parse(text, Alphabet::Ascii).map(|expression| expression.to_string())
}

/// A compiled expression.
#[derive(Debug)]
pub struct Pattern {
    automaton: DFA,
    cache: Cache,
    /// Of a name that is partly read: the state after so many of its bytes.
    progress: Option<(LazyStateID, usize)>,
}

impl Pattern {
    /// # Errors
    /// Says in one line why the expression is invalid or too large.
    pub fn compile(text: &str, alphabet: Alphabet) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("it is longer than {BYTES_MAX} bytes"));
        }
        let whole = Hir::concat(vec![parser::parse(text, alphabet)?, Hir::look(Look::End)]);
        let too_large = || format!("it takes more than {COMPILED_BYTES_MAX} bytes when compiled");
        if unrolled_size(&whole) > COMPILED_BYTES_MAX {
            return Err(too_large());
        }
        let limits = thompson::Config::new()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX));
        let compiled = thompson::Compiler::new().configure(limits).build_from_hir(&whole);
        let compiled = compiled.map_err(|_| too_large())?;
        let config = DFA::config().match_kind(MatchKind::All).skip_cache_capacity_check(true);
        let automaton =
            DFA::builder().configure(config).build_from_nfa(compiled).map_err(|error| error.to_string())?;
        Ok(Self { cache: automaton.create_cache(), automaton, progress: None })
    }

    /// Whether the whole name matches. This takes time in proportion to its length times the size of the expression.
    pub fn matches(&mut self, name: &str) -> bool {
        loop {
            if let Some(is_match) = self.step(name) {
                return is_match;
            }
        }
    }

    /// A short part of [`Pattern::matches`]. After `None`, it has to be called with the same name again.
    pub fn step(&mut self, name: &str) -> Option<bool> {
        let Self { automaton, cache, progress } = self;
        let (mut state, from) = progress.take().unwrap_or_else(|| {
            let start = start::Config::new().anchored(Anchored::Yes);
            (automaton.start_state(cache, &start).expect(NEVER_GIVES_UP), 0)
        });
        let to = name.len().min(from + STEP_BYTES);
        for &byte in &name.as_bytes()[from..to] {
            state = automaton.next_state(cache, state, byte).expect(NEVER_GIVES_UP);
            if state.is_dead() {
                return Some(false);
            }
        }
        if to < name.len() {
            *progress = Some((state, to));
            return None;
        }
        Some(automaton.next_eoi_state(cache, state).expect(NEVER_GIVES_UP).is_match())
    }
}

/// The size of an expression with its repetitions written out, which bounds the time for compiling it. The compiled size does not:
/// `(ab|ab|ab|...)` is small then, but is read anew for each repetition.
fn unrolled_size(expression: &Hir) -> usize {
    match expression.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
        HirKind::Capture(group) => unrolled_size(&group.sub),
        HirKind::Repetition(repetition) => {
            let count = repetition.max.unwrap_or(repetition.min).max(1);
            unrolled_size(&repetition.sub).saturating_mul(count as usize)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(unrolled_size).fold(0, usize::saturating_add)
        }
    }
}
