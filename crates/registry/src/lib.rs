//! The schema registry as a state machine.
