//! The corpus of the fuzz target `kerberos`, replayed.

#[path = "../../../../fuzz/bodies/kerberos.rs"]
mod body;
#[path = "../../../../fuzz/replay.rs"]
mod replay;

#[test]
fn kerberos() {
    replay::replay("kerberos", 8, body::kerberos);
}
