//! Nodes whose metadata log is not in the configured place.

use ottla_storage::meta::MetaProperties;

use super::crashes::SURVIVALS;
use super::support::{hide, wipe_metadata};
use super::*;
use crate::feed::PublishedMetadata;
use crate::raft::VoterId;
use crate::recover_quorum::Survivor;
use crate::startup::{DirectoryState, Role, Startup};

fn joining() -> QuorumOptions {
    QuorumOptions::Bootstrap(vec!["one:9093".to_owned()])
}

/// A node whose metadata log was in `/data`, and which is now configured to have it in `/new`.
fn moved(files: &FaultyFiles, quorum: QuorumOptions) -> CoordinatorOptions {
    files.shared().create_dir_all(Path::new("/new")).unwrap();
    let (dir, other_dirs) = ("/new".into(), vec!["/data".into()]);
    CoordinatorOptions { dir, other_dirs, directory_id: Uuid([6; 16]), quorum, ..options(files) }
}

fn refusal(options: CoordinatorOptions) -> OpenError {
    Startup::begin(options).map(|(_, directory_state)| directory_state).unwrap_err()
}

/// The node may join a quorum, but only under a new id.
fn comes_back_as_another(options: CoordinatorOptions) {
    let (startup, directory_state) = Startup::begin(options).unwrap();
    let DirectoryState::Returning(prior) = &directory_state else { panic!("{directory_state:?}") };
    assert_eq!(prior.cluster_id.as_deref(), Some("c"));
    assert_ne!(startup.me.directory_id, startup.options.directory_id);
}

/// Opens or creates the metadata log of node 1, as one of three founders or by joining others.
fn open(options: CoordinatorOptions) -> Result<VoterId, OpenError> {
    let (startup, directory_state) = Startup::begin(options)?;
    let (cluster_id, published) =
        ("c".to_owned(), Arc::new(PublishedMetadata::new(MetadataImage::default())));
    let recovered = match directory_state {
        DirectoryState::Member(state) => startup.remain_member(state, published),
        DirectoryState::Empty => {
            let other = |id| VoterId { id, directory_id: Uuid([9; 16]) };
            let voters = [startup.me, other(2), other(3)].map(|id| (id, VoterNode::default())).into();
            startup.become_member(Role::Founder { cluster_id, voters }, published)
        }
        DirectoryState::Returning(_) => startup.become_member(Role::Joiner { cluster_id }, published),
    };
    recovered.map(|(recovered, _)| recovered.me)
}

#[tokio::test]
async fn a_log_in_another_directory_is_not_passed_over() {
    let files = FaultyFiles::new();
    let (coordinator, _) = start(&files);
    coordinator.stop().unwrap();
    for quorum in [QuorumOptions::Alone, joining()] {
        let refused = refusal(moved(&files, quorum));
        assert!(matches!(refused, OpenError::OtherPlace { .. }), "{refused}");
    }
    // The log belongs to another node, so that it does not matter to this one.
    let other = CoordinatorOptions { node_id: 2, ..moved(&files, QuorumOptions::Alone) };
    Coordinator::start(other).unwrap().0.stop().unwrap();

    wipe_metadata(&files);
    files.shared().remove_dir_all(Path::new("/new")).unwrap();
    let refused = refusal(moved(&files, QuorumOptions::Alone));
    assert!(matches!(refused, OpenError::Wiped { .. }), "{refused}");
    comes_back_as_another(moved(&files, joining()));
}

#[tokio::test]
async fn a_node_with_two_logs_is_not_to_choose() {
    let files = FaultyFiles::new();
    for dir in ["/data", "/new"] {
        // This node is configured without other directories.
        let alone = CoordinatorOptions { dir: dir.into(), ..options(&files) };
        Coordinator::start(alone).unwrap().0.stop().unwrap();
    }
    let refused = refusal(moved(&files, QuorumOptions::Alone));
    assert!(matches!(refused, OpenError::TwoLogs { .. }), "{refused}");
}

#[test]
fn no_cluster_is_founded_beside_partitions() {
    let files = FaultyFiles::new();
    files.shared().create_dir_all(Path::new("/data/t-0")).unwrap();
    let refused = refusal(moved(&files, QuorumOptions::Alone));
    assert!(matches!(refused, OpenError::Orphans { .. }), "{refused}");
    let nameless = CoordinatorOptions { cluster_id: None, ..moved(&files, joining()) };
    let refused = refusal(nameless);
    assert!(matches!(refused, OpenError::Orphans { .. }), "{refused}");
    comes_back_as_another(moved(&files, joining()));
}

/// The node may have voted under the directory's id: its log and marker may have been elsewhere, or were moved there, and are lost.
#[test]
fn a_node_without_its_log_has_another_id_than_its_directory() {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let (own, node_id) = (options(&files).directory_id, BrokerId(1));
    let id = |quorum| {
        let (startup, directory_state) =
            Startup::begin(CoordinatorOptions { quorum, ..options(&files) }).unwrap();
        assert!(matches!(directory_state, DirectoryState::Empty), "{directory_state:?}");
        startup.me.directory_id
    };
    assert_eq!(id(joining()), own, "a new directory keeps its id");
    let meta = MetaProperties { cluster_id: "c".to_owned(), node_id, directory_id: own };
    meta.write(&*files.shared(), Path::new("/data")).unwrap();
    assert_ne!(id(joining()), own);
    assert_eq!(id(QuorumOptions::Alone), own, "there are no others to which it may have promised anything");
}

/// Other nodes may have stored the new id by then. A formatted directory is not new, although it never contained a log.
#[test]
fn a_crash_at_the_first_start_leaves_a_node_who_it_is() {
    let draws = Arc::new(AtomicU64::new(1));
    let first = |files: &FaultyFiles| {
        let draws = draws.clone();
        let entropy = Box::new(move || draws.fetch_add(1, Ordering::Relaxed));
        CoordinatorOptions { quorum: joining(), entropy, ..options(files) }
    };
    for is_formatted in [false, true] {
        let files = FaultyFiles::new();
        make_data_dir(&files);
        if is_formatted {
            let (cluster_id, directory_id) = ("c".to_owned(), options(&files).directory_id);
            let meta = MetaProperties { cluster_id, node_id: BrokerId(1), directory_id };
            meta.write(&*files.shared(), Path::new("/data")).unwrap();
        }
        let me = Startup::begin(first(&files)).unwrap().0.me;
        // From now on the node tells its id to others.
        let begun = files.operation_count();
        assert_eq!(open(first(&files)).unwrap(), me);
        for at in begun..=files.operation_count() {
            for survival in SURVIVALS {
                let left = files.crash_image(at, survival, 0);
                assert_eq!(open(first(&left)).unwrap(), me, "{survival:?} at {at}");
            }
        }
        wipe_metadata(&files);
        assert_ne!(Startup::begin(first(&files)).unwrap().0.me, me, "the old id's promises are forgotten");
    }
}

#[test]
fn no_cluster_is_founded_beside_a_directory_that_cannot_be_read() {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let beside = |quorum| CoordinatorOptions { other_dirs: vec!["/old".into()], quorum, ..options(&files) };
    let itself = Voter { id: 1, host: "one".to_owned(), port: 9093 };
    for quorum in [QuorumOptions::Alone, QuorumOptions::Voters(vec![itself])] {
        // `/old` does not exist, and this node has been in a cluster.
        let refused = refusal(beside(quorum.clone()));
        assert!(refused.to_string().starts_with("/old cannot be read"), "{refused}");
        let new = || CoordinatorOptions { cluster_id: None, ..beside(quorum.clone()) };
        let (_, directory_state) = Startup::begin(new()).unwrap();
        assert!(matches!(directory_state, DirectoryState::Empty), "{directory_state:?}");
        hide(&files, "/old");
        assert!(matches!(refusal(new()), OpenError::Unread { .. }));
        files.heal();
    }
    comes_back_as_another(beside(joining()));
    // A node with a metadata log needs no other directory.
    let me = open(options(&files)).unwrap();
    assert_eq!(open(beside(QuorumOptions::Alone)).unwrap(), me);
}

#[test]
fn a_copy_of_a_voters_log_is_not_taken_for_the_log() {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let me = open(options(&files)).unwrap();
    let (disk, marker) = (files.shared(), Path::new("/data/.ottla-quorum-member"));
    // Either the directory's id or the marker is sufficient.
    disk.remove_file(marker).unwrap();
    assert_eq!(open(options(&files)).unwrap(), me);
    let renamed = CoordinatorOptions { directory_id: Uuid([6; 16]), ..options(&files) };
    assert_eq!(open(renamed).unwrap(), me);

    disk.create_dir_all(Path::new("/new")).unwrap();
    let log = |dir: &str| Path::new(dir).join(METADATA_DIR);
    disk.rename(&log("/data"), &log("/new")).unwrap();
    let here = || moved(&files, QuorumOptions::Alone);
    assert_eq!(open(here()).unwrap(), me, "it was moved from the directory with the marker");
    disk.remove_file(marker).unwrap();
    assert_eq!(open(here()).unwrap(), me, "its marker is in the new directory now");

    disk.remove_file(&Path::new("/new").join(".ottla-quorum-member")).unwrap();
    // The id of another directory proves nothing.
    let other =
        MetaProperties { cluster_id: "c".to_owned(), node_id: BrokerId(1), directory_id: me.directory_id };
    other.write(&*disk, Path::new("/data")).unwrap();
    for _ in 0..2 {
        let refused = open(here()).unwrap_err();
        assert!(matches!(refused, OpenError::Copied { .. }), "{refused}");
    }
}

/// A single voter has promised nothing to others.
#[tokio::test]
async fn who_is_alone_goes_on_with_a_copy() {
    let files = FaultyFiles::new();
    let (coordinator, handle) = start(&files);
    handle.register_broker(registration()).await.unwrap();
    coordinator.stop().unwrap();
    for name in [".ottla-quorum-member", "meta.properties"] {
        files.shared().remove_file(&Path::new("/data").join(name)).unwrap();
    }
    let (coordinator, handle) = start(&files);
    assert!(is_registered(&handle.image()));
    coordinator.stop().unwrap();
}

/// Only the files that are being written contain the new id.
#[tokio::test]
async fn a_crash_while_a_former_member_comes_back_is_no_harm() {
    let files = FaultyFiles::new();
    let (coordinator, _) = start(&files);
    coordinator.stop().unwrap();
    wipe_metadata(&files);
    let before = files.operation_count();
    let again = |files: &FaultyFiles| CoordinatorOptions { quorum: joining(), ..options(files) };
    open(again(&files)).unwrap();
    for at in before..=files.operation_count() {
        for survival in SURVIVALS {
            let left = files.crash_image(at, survival, 0);
            open(again(&left)).unwrap_or_else(|error| panic!("{survival:?} at {at}: {error}"));
        }
    }
}

/// After the crash the node is either the old voter or the new, only one.
#[test]
fn a_crash_while_a_quorum_is_recovered_is_no_harm() {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let before = open(options(&files)).unwrap();
    let begun = files.operation_count();
    let recover = |files: &FaultyFiles| Survivor::read(options(files))?.become_only_voter();
    let after = recover(&files).unwrap();
    let start = |files: &FaultyFiles| open(CoordinatorOptions { quorum: joining(), ..options(files) });
    for at in begun..=files.operation_count() {
        for survival in SURVIVALS {
            let left = files.crash_image(at, survival, 0);
            let found = start(&left).unwrap_or_else(|error| panic!("{survival:?} at {at}: {error}"));
            assert!([before, after].contains(&found), "{survival:?} at {at}: {found}");
            let refused = recover(&left).err().map(|error| error.to_string());
            let is_done = refused.as_ref().is_some_and(|why| why.contains("is already the only voter"));
            assert_eq!((is_done, refused.is_none()), (found == after, found == before), "{refused:?}");
            assert_eq!(start(&left).unwrap(), after);
        }
    }
    assert_eq!(start(&files).unwrap(), after);
}

#[test]
fn a_node_that_must_not_create_a_cluster_only_joins_one() {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let forbidden = |quorum| CoordinatorOptions { may_create_cluster: false, quorum, ..options(&files) };
    let refused = refusal(forbidden(QuorumOptions::Alone));
    assert!(matches!(refused, OpenError::CreationDisabled { .. }), "{refused}");
    let (_, state) = Startup::begin(forbidden(joining())).unwrap();
    let DirectoryState::Returning(prior) = &state else { panic!("{state:?}") };
    assert!(prior.why.contains("ottla.cluster.create.enable is false"), "{}", prior.why);
    assert_eq!(open(forbidden(joining())).unwrap(), open(forbidden(joining())).unwrap());
}
