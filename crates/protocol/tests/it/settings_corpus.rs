//! The corpus of the fuzz target `settings_file`, replayed.

#[path = "../../../../fuzz/bodies/settings_file.rs"]
mod body;

#[test]
fn settings_file() {
    crate::replay::replay("settings_file", 6, body::settings_file);
}
