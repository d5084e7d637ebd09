//! The corpora of the fuzz targets, replayed.

#[path = "../../../../fuzz/bodies/frame_reader.rs"]
mod frame_reader;
#[path = "../../../../fuzz/bodies/key_store.rs"]
mod key_store;
#[path = "../../../../fuzz/replay.rs"]
mod replay;

#[test]
fn frame_reader() {
    replay::replay("frame_reader", 20, frame_reader::frame_reader);
}

#[test]
fn key_store() {
    let inputs = replay::replay("key_store", 2, key_store::key_store);
    let found =
        |store: &Vec<u8>| Some(ottla_transport::tls::fuzzing::read_jks(store, key_store::PASSWORD)?.len());
    assert!(inputs.iter().any(|store| found(store) == Some(2)), "a key and its certificate");
}
