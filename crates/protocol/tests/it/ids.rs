//! Identifiers as text.

use ottla_protocol::ids::*;

#[test]
fn uuid_text_round_trips() {
    let id = Uuid([0xff, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 0x8f]);
    assert_eq!(id.to_string(), "_wECAwQFBgcICQoLDA0Ojw");
    assert_eq!(Uuid::parse(&id.to_string()), Some(id));
    assert_eq!(Uuid::parse("_wECAwQFBgcICQoLDA0Oj"), None);
    assert_eq!(Uuid::parse("!wECAwQFBgcICQoLDA0Ojw"), None);
}
