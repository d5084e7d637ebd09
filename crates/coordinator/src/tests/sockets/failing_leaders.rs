//! Leaders that can no longer work although their processes are alive: other nodes replace them.

use ottla_protocol::generated::delete_topics::DeleteTopicState;

use super::*;

/// Three nodes that have founded a cluster with these topics, and the id of the leader.
async fn founded(topics: &[&str]) -> (Cluster, i32) {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let voters = cluster.voters();
    for node in &mut cluster.nodes {
        node.start(voters.clone());
    }
    register(&cluster).await;
    for name in topics {
        cluster.create(name).await;
    }
    cluster.agree(topics).await;
    let leader = cluster.leader().await;
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_hands_over_and_can_be_stopped() {
    let (mut cluster, leader) = founded(&["a"]).await;
    let files = cluster.node(leader).files.clone();
    let (coordinator, handle) = cluster.node(leader).running.take().expect("it runs");
    let hanging = files.hang();
    let own = handle.clone();
    let asked = tokio::spawn(async move { handle.create_topics(creation("b", 1)).await });
    cluster.create("c").await;
    // The node has handed over without ending, and its requests bypass the blocked driver.
    own.create_topics(creation("d", 1)).await.unwrap();
    // The disk is still hanging, and the stop does not wait for it.
    let ended = coordinator.stop();
    assert!(matches!(&ended, Err(RequestError::Fenced(why)) if why.contains("hangs")), "{ended:?}");
    asked.abort();
    drop(hanging);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinators_whose_disks_all_hang_wait_and_resume() {
    let (mut cluster, leader) = founded(&["a"]).await;
    let files = [1, 2, 3].map(|id| cluster.node(id).files.clone());
    let handle = cluster.node(leader).handle().clone();
    let hanging = files.each_ref().map(FaultyFiles::hang);
    let asking = handle.clone();
    let asked = tokio::spawn(async move { asking.create_topics(creation("b", 1)).await });
    let until_hanging = async |is_hanging| {
        let began = Instant::now();
        while handle.disk_hang().is_some() != is_hanging {
            moment(began, "the report about the disk has not changed").await;
        }
    };
    until_hanging(true).await;
    assert!(!handle.is_in_sync(true));
    drop(hanging);
    until_hanging(false).await;
    // The outcome of a request to a leader that has handed over is unknown.
    drop(asked.await.unwrap());
    cluster.create("c").await;
    cluster.sync_becomes(leader, true).await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_full_makes_way_and_lives_on() {
    let (mut cluster, leader) = founded(&["a", "b"]).await;
    let files = cluster.node(leader).files.clone();
    files.set_available_bytes(0);
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: ".log".to_owned(),
        after: 0,
        error: std::io::ErrorKind::StorageFull,
        written_bytes: 0,
    });
    // This is a deletion, so that the reserve is used up, too.
    let topics = vec![DeleteTopicState { name: Some("a".into()), ..DeleteTopicState::default() }];
    let request = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
    let deleted = cluster.node(leader).handle().ask(&request).await.unwrap();
    assert_eq!(deleted.response.responses[0].error_code, 0);
    assert_ne!(cluster.leader().await, leader);
    cluster.create("c").await;
    assert_eq!(names(&cluster.node(leader).handle().image()), ["a", "b"], "it has no room for more");
    cluster.sync_becomes(leader, false).await;
    files.heal();
    files.set_available_bytes(u64::MAX);
    cluster.agree(&["b", "c"]).await;
    cluster.sync_becomes(leader, true).await;
    cluster.stop();
}
