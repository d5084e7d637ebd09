//! Values of settings as people type them.

use std::path::Path;

use ottla_protocol::settings::typed::*;

#[test]
fn quotes_and_remarks_are_no_part_of_a_value() {
    for typed in
        ["7", " 7\r", "\"7\"", "'7'", "“7”", "‘ 7 ’ # days", "7 # days", "7\t#days", "\"7\" # it's \"days\""]
    {
        assert_eq!(plain(typed), "7", "{typed}");
    }
    assert_eq!(plain("'a # b'"), "a # b");
    for literal in ["a#b", "#a", "\"a", "'a'b", "a'b'"] {
        assert_eq!(plain(literal), literal);
    }
}

#[test]
fn the_name_of_a_protocol_is_no_part_of_an_address() {
    let typed = ["SASL_SSL://a:1", "internal://[::1]:1", "a:1", "a:1 B://b:1"];
    assert_eq!(typed.map(without_protocol), ["a:1", "[::1]:1", "a:1", "a:1 B://b:1"]);
}

#[test]
fn a_tilde_is_the_home_directory() {
    assert_eq!(path("\"~/a b\" # mine"), std::env::home_dir().unwrap().join("a b"));
    assert_eq!([path("~a/b"), path("a/~")], [Path::new("~a/b"), Path::new("a/~")]);
}

#[test]
fn only_near_names_are_misspelled() {
    let meant = |name| misspelled(name, &["security.protocol", "ca"]);
    for name in ["security.protocl", "secuirty.protocoll", "SECURITY_PROTOCOL"] {
        assert_eq!(meant(name), Some("security.protocol"));
    }
    assert_eq!(["security.protocol", "security.providers", "id"].map(meant), [None; 3]);
}
