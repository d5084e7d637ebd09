//! How coordinators are found and requested.

use std::collections::BTreeSet;

use ottla_cluster::acl::Principal;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_transport::network::Connecting;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::*;

#[tokio::test]
async fn what_clients_ask_has_a_connection_of_its_own() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bootstrap = vec![listener.local_addr().unwrap().to_string()];
    let remote = QuorumClient::new(RemoteOptions::new(bootstrap, "test".to_owned()));
    let identity = ClientIdentity::new(Principal::user("alice"), "10.0.0.1".to_owned());
    let request = CreateTopicsRequest::default();
    let both = async { (listener.accept().await.unwrap(), listener.accept().await.unwrap()) };
    tokio::select! {
        _ = remote.ask(&request, None, Duration::MAX) => panic!("nobody answers"),
        _ = remote.ask(&request, Some(&identity), Duration::MAX) => panic!("nobody answers"),
        accepted = timeout(Duration::from_secs(10), both) => drop(accepted.expect("there are two")),
    }
}

#[tokio::test]
async fn few_requests_have_a_connection_of_their_own_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bootstrap = vec![listener.local_addr().unwrap().to_string()];
    let options = RemoteOptions::new(bootstrap, "test".to_owned());
    let remote = QuorumClient::new(RemoteOptions { request_timeout: Duration::from_millis(50), ..options });
    let _turns = remote.turns.acquire_many(u32::try_from(OWN_CONNECTIONS_MAX).unwrap()).await.unwrap();
    let asked = remote.ask(&RemoveRaftVoterRequest::default(), None, Duration::MAX).await;
    assert!(matches!(asked, Err(RequestError::TimedOut)), "{asked:?}");
    assert!(timeout(Duration::ZERO, listener.accept()).await.is_err(), "nobody has connected");
}

#[tokio::test(start_paused = true)]
async fn who_is_silent_is_asked_after_the_others_for_a_while() {
    let nodes = ["a:1", "b:1", "c:1"];
    let remote = QuorumClient::new(RemoteOptions::new(nodes.map(str::to_owned).to_vec(), "test".to_owned()));
    let asked = || -> BTreeSet<String> { (0..3).filter_map(|_| remote.target()).collect() };
    assert!(asked().iter().eq(&nodes));
    remote.avoid("a:1");
    assert!(asked().iter().eq(&nodes[1..]));
    for node in &nodes[1..] {
        sleep(Duration::from_millis(1)).await;
        remote.avoid(node);
    }
    assert!(asked().iter().eq(&nodes[..1]), "it has been silent for longest");
    remote.learn_leader(1, "c:1".to_owned());
    assert!(asked().iter().eq(&nodes[2..]), "the leader is alive");
    remote.forget("c:1");
    sleep(SILENT_LAST).await;
    assert!(asked().iter().eq(&nodes));
}

#[tokio::test]
async fn what_is_too_large_for_the_leader_is_not_sent() {
    let remote = QuorumClient::new(RemoteOptions::new(Vec::new(), "test".to_owned()));
    let topic = CreatableTopic { name: "x".repeat(32_000).into(), ..CreatableTopic::default() };
    let topics = vec![topic; FORWARDED_BYTES_MAX / 32_000 + 1];
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    let asked = timeout(Duration::ZERO, remote.ask(&request, None, Duration::MAX)).await;
    assert!(matches!(asked, Ok(Err(RequestError::TooLarge(_)))), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_not_given_up_for_one_before_it() {
    let remote = QuorumClient::new(RemoteOptions::new(Vec::new(), "test".to_owned()));
    let news = async {
        remote.learn_leader(1, "old:1".to_owned());
        sleep(Duration::from_millis(REPLACED_ANSWER_MS_MAX / 2)).await;
        remote.learn_leader(2, "new:1".to_owned());
        sleep(Duration::from_secs(1)).await;
        // The connection to the new leader is lost, and some node does not know of it yet.
        remote.forget("new:1");
        remote.learn_leader(1, "old:1".to_owned());
        assert_eq!(remote.target(), None);
        remote.learn_leader(2, "new:1".to_owned());
        assert_eq!(remote.target().as_deref(), Some("new:1"), "it is accepted again in its term");
    };
    let until = Instant::now() + Duration::from_secs(10);
    let (why, ()) = tokio::join!(remote.given_up("new:1", until, false), news);
    assert_eq!(why, "no answer in time");
}

/// A network on which no connection is ever established.
#[derive(Debug)]
struct SilentNetwork;

impl Network for SilentNetwork {
    fn connect(&self, _address: String) -> Connecting<'_> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_heartbeat_counts_against_its_link_only_if_the_answer_was_due() {
    for (waited_ms, expected) in [(10, &[][..]), (2 * HEARTBEAT_MS, &["follower:1"])] {
        let options = RemoteOptions::new(vec!["follower:1".to_owned()], "test".to_owned());
        let remote = QuorumClient::new(RemoteOptions { network: Some(Arc::new(SilentNetwork)), ..options });
        let request = BrokerHeartbeatRequest::default();
        for _ in 0..4 {
            let leader_is_named = async {
                sleep(Duration::from_millis(waited_ms)).await;
                remote.learn_leader(1, "leader:1".to_owned());
            };
            let deadline = Instant::now() + Duration::from_secs(10);
            tokio::join!(remote.attempt(&request, None, deadline), leader_is_named);
            remote.forget("leader:1");
            sleep(Duration::from_secs(1)).await;
        }
        let broken: Vec<_> =
            remote.links.broken_for(Traffic::Control).into_iter().map(|it| it.address).collect();
        assert_eq!(broken, expected, "after {waited_ms} ms");
    }
}

#[test]
fn a_coordinator_of_another_cluster_names_no_leader() {
    let remote = QuorumClient::new(RemoteOptions::new(Vec::new(), "test".to_owned()));
    let answers = [(Failure::OtherCluster, 9, "theirs"), (Failure::NotLeader, 1, "ours")];
    for (failure, leader_epoch, host) in answers {
        let response = ForwardResponse {
            failure: failure as i8,
            leader_id: 1,
            leader_epoch,
            leader_host: host.into(),
            leader_port: 1,
            ..ForwardResponse::default()
        };
        remote.take::<CreateTopicsResponse>("asked:1", response, true, 0);
    }
    assert_eq!(remote.target().as_deref(), Some("ours:1"));
}

#[tokio::test(start_paused = true)]
async fn another_cluster_is_skipped_until_all_configured_addresses_lead_there() {
    let nodes = ["127.0.0.1:1", "127.0.0.1:2"].map(str::to_owned);
    let options = RemoteOptions::new(nodes.to_vec(), "test".to_owned());
    let remote =
        Arc::new(QuorumClient::new(RemoteOptions { cluster_id: Some("ours".to_owned()), ..options }));
    let is_retried = |address: &str| {
        let response = ForwardResponse { failure: Failure::OtherCluster as i8, ..ForwardResponse::default() };
        matches!(remote.take::<CreateTopicsResponse>(address, response, false, 0), Attempt::Retry { .. })
    };
    let mut feed = feed::RemoteFeed::new(remote.clone(), 0);
    let theirs = FetchMetadataResponse { cluster_id: "theirs".into(), ..FetchMetadataResponse::default() };
    assert!(!is_retried(&nodes[0]), "the own cluster was never found");
    for _ in 0..2 {
        remote.learn_nodes((1..).zip(nodes.clone()));
        assert!(is_retried(&nodes[1]));
        assert_eq!(remote.target().as_ref(), Some(&nodes[0]));
        assert!(feed.take(theirs.clone()).await.unwrap().is_empty());
        assert!(!is_retried(&nodes[0]));
        feed.take(theirs.clone()).await.unwrap_err();
    }
}
