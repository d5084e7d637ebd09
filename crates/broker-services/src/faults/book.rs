//! All rules with their counts: the state of which each broker has a copy. Pure.

use std::collections::VecDeque;

use ottla_protocol::generated::manage_faults::{FaultDecision, FaultRule, FaultState};
use ottla_protocol::ids::Uuid;

use super::rule::{Action, Rule};
use crate::limits::{FAULT_DECISIONS_MAX, FAULT_RULES_MAX};

/// A number that rises with each change, and the epoch of the broker that has made it. Of two copies, that with the higher one counts.
pub(super) type Version = (i64, i64);

#[derive(Debug, Default)]
pub(super) struct Book {
    pub version: Version,
    last_id: i64,
    /// The oldest first.
    pub rules: Vec<Rule>,
    /// The latest ones, so that what is asked again after a lost answer is not done twice.
    decisions: VecDeque<FaultDecision>,
}

pub(super) enum Change {
    Nothing,
    Add(Uuid, Box<Rule>),
    Remove(Vec<i64>),
    Clear,
    /// Of a request that matches these rules.
    Count(Uuid, Vec<i64>),
}

/// There are [`FAULT_RULES_MAX`] rules already.
#[derive(Debug)]
pub(super) struct Full;

impl Book {
    /// Returns the rules that were added, removed or hit; all of them for [`Change::Nothing`].
    pub(super) fn apply(&mut self, change: &Change) -> Result<Vec<FaultRule>, Full> {
        if let Change::Add(token, _) | Change::Count(token, _) = change
            && let Some(made) = self.decisions.iter().find(|made| made.token == *token)
        {
            return Ok(self.with_ids(&made.rule_ids));
        }
        let fields = |rule: Rule| rule.fields;
        let (token, rule_ids) = match change {
            Change::Nothing => return Ok(self.rules.iter().cloned().map(fields).collect()),
            Change::Clear => return Ok(self.rules.drain(..).map(fields).collect()),
            Change::Remove(ids) => {
                return Ok(self
                    .rules
                    .extract_if(.., |rule| ids.contains(&rule.fields.id))
                    .map(fields)
                    .collect());
            }
            Change::Add(token, rule) => (*token, vec![self.add(Rule::clone(rule))?]),
            Change::Count(token, ids) => (*token, self.count(ids)),
        };
        let rules = self.with_ids(&rule_ids);
        if self.decisions.len() >= FAULT_DECISIONS_MAX {
            self.decisions.pop_front();
        }
        self.decisions.push_back(FaultDecision { token, rule_ids, ..FaultDecision::default() });
        Ok(rules)
    }

    fn add(&mut self, mut rule: Rule) -> Result<i64, Full> {
        if self.rules.len() >= FAULT_RULES_MAX {
            return Err(Full);
        }
        self.last_id = self.last_id.saturating_add(1);
        (rule.fields.id, rule.fields.passed, rule.fields.hits) = (self.last_id, 0, 0);
        self.rules.push(rule);
        Ok(self.last_id)
    }

    /// Each delay counts the request. The other rules do so, the oldest first, until one hits it.
    fn count(&mut self, ids: &[i64]) -> Vec<i64> {
        let (mut hit, mut is_taken) = (Vec::new(), false);
        for rule in self.rules.iter_mut().filter(|rule| ids.contains(&rule.fields.id)) {
            let is_delay = matches!(rule.action, Action::Delay(_));
            if (is_delay || !is_taken) && rule.count() {
                hit.push(rule.fields.id);
                is_taken |= !is_delay;
            }
        }
        hit
    }

    fn with_ids(&self, ids: &[i64]) -> Vec<FaultRule> {
        self.rules.iter().map(|rule| &rule.fields).filter(|rule| ids.contains(&rule.id)).cloned().collect()
    }

    pub(super) fn to_wire(&self) -> FaultState {
        FaultState {
            version: self.version.0,
            keeper_epoch: self.version.1,
            last_rule_id: self.last_id,
            rules: self.rules.iter().map(|rule| rule.fields.clone()).collect(),
            decisions: self.decisions.iter().cloned().collect(),
            ..FaultState::default()
        }
    }

    /// Leaves out the rules of a later release that this one does not understand.
    pub(super) fn from_wire(state: FaultState) -> Self {
        Self {
            version: (state.version, state.keeper_epoch),
            last_id: state.last_rule_id,
            rules: state.rules.iter().take(FAULT_RULES_MAX).filter_map(|rule| Rule::new(rule).ok()).collect(),
            decisions: state.decisions.into_iter().take(FAULT_DECISIONS_MAX).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(book: &mut Book, token: u8, action: &str, after: i64, times: i64) {
        let delay_ms = (action == "delay").into();
        let rule = FaultRule { action: action.into(), delay_ms, after, times, ..FaultRule::default() };
        book.apply(&Change::Add(Uuid([token; 16]), Box::new(Rule::new(&rule).unwrap()))).unwrap();
    }

    fn hit(book: &mut Book, token: u8) -> Vec<i64> {
        let hit = book.apply(&Change::Count(Uuid([token; 16]), vec![1, 2, 3])).unwrap();
        hit.iter().map(|rule| rule.id).collect()
    }

    #[test]
    fn a_request_gets_all_delays_and_the_oldest_other_fault() {
        let mut book = Book::default();
        add(&mut book, 1, "disconnect", 1, 2);
        add(&mut book, 2, "lose-response", 0, 2);
        add(&mut book, 3, "delay", 0, 2);
        let hits = [10, 11, 12, 13, 14].map(|token| hit(&mut book, token));
        assert_eq!(hits, [vec![2, 3], vec![1, 3], vec![1], vec![2], vec![]]);
    }

    #[test]
    fn what_is_asked_again_of_a_copy_is_done_once() {
        let mut book = Book::default();
        add(&mut book, 1, "disconnect", 0, 1);
        assert_eq!(hit(&mut book, 2), [1]);
        let mut copy = Book::from_wire(book.to_wire());
        add(&mut copy, 1, "disconnect", 0, 1);
        assert_eq!([hit(&mut copy, 2), hit(&mut copy, 3)], [vec![1], vec![]]);
        assert_eq!(copy.to_wire().rules, book.to_wire().rules);
    }
}
