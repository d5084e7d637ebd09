//! Machines check their invariants after each step in tests and in the simulation, not in a released broker. They check only what the
//! step has touched, such as one group.

pub const ARE_CHECKED: bool = cfg!(any(debug_assertions, feature = "planted-bugs"));

/// Collections up to this length are visited after each step. Of a group with 1,000 members only the counters are checked: each of their
/// heartbeats would otherwise visit all of them.
pub const VISITED_MAX: usize = 16;
