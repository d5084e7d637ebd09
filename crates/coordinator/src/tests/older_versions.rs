//! Directories written by older versions can still be opened and used.

use std::io::IoSlice;

use ottla_cluster::features::OTTLA_FEATURE_LEVEL_MIN;
use ottla_cluster::image::Resource;
use ottla_process::health::Health;
use ottla_storage::files::Open;

use super::*;

/// Copies a directory of `fixtures` to the place of the metadata log.
fn load(name: &str) -> FaultyFiles {
    let files = FaultyFiles::new();
    let dir = Path::new("/data").join(METADATA_DIR);
    files.shared().create_dir_all(&dir).unwrap();
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name);
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let bytes = std::fs::read(entry.path()).unwrap();
        let file = files.shared().open(&dir.join(entry.file_name()), Open::Create).unwrap();
        file.write_all_at(&mut [IoSlice::new(&bytes)], 0).unwrap();
    }
    files
}

#[tokio::test]
async fn a_directory_from_before_raft_opens_and_goes_on() {
    for name in ["before-raft/clean", "before-raft/unclean"] {
        let files = load(name);
        let config = [("broker.session.timeout.ms".to_owned(), "1000".to_owned())].into();
        let (coordinator, handle) =
            Coordinator::start(CoordinatorOptions { config, ..options(&files) }).unwrap();
        let image = handle.image();
        assert_eq!(image.index(), 7, "{name}");
        assert_eq!(names(&image), ["orders", "users"], "{name}");
        assert_eq!(image.topic_by_name("orders").unwrap().partitions.len(), 3);
        assert_eq!(image.config(&Resource::Topic("users".to_owned()))["retention.ms"], "1000");
        assert_eq!((image.next_producer_id(), image.feature(OTTLA_FEATURE)), (1000, 1));
        assert_eq!(image.broker(BrokerId(1)).unwrap().epoch, 2);
        assert_eq!(handle.create_topics(creation("early", 1)).await, Err(RequestError::NotLeader));
        let (mut replica, mut feed) = (ImageReplica::new(image), handle.feed(8));
        await_migration(&mut replica, &mut feed, &Health::default()).await.unwrap();
        assert_eq!(replica.image().feature(OTTLA_FEATURE), OTTLA_FEATURE_LEVEL_MIN);
        assert_eq!(create(&handle, "new").await, 9, "{name}");
        let image = handle.image();
        coordinator.stop().unwrap();

        let (_coordinator, handle) = start(&files);
        assert_eq!(handle.image(), image, "{name}");
    }
}
