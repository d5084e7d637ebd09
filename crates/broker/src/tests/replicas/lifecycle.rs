//! What a broker says of itself to a coordinator elsewhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_broker_node::membership::lifecycle::{HeartbeatContext, Heartbeats, Lifecycle};
use ottla_broker_node::membership::registration;
use ottla_cluster::image::MetadataImage;
use ottla_coordinator::{Coordinator, CoordinatorHandle, CoordinatorOptions, RemoteOptions, VoterEndpoint};
use ottla_process::health::Membership;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::InTime as _;
use ottla_transport::server::{Listener, ListenerOptions};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};

use crate::tests::replicas::cluster::{CLUSTER, Cluster, config};
use crate::tests::replicas::support::{DEADLINE, batch, latest, produce, until};

/// Longer than any test: what happens does so for another reason.
const NEVER: Duration = Duration::from_secs(600);

/// A way to the coordinator that can be cut.
struct Relay {
    accepted: Arc<AtomicUsize>,
    cut: broadcast::Sender<()>,
}

impl Relay {
    fn start(listener: TcpListener, to: std::net::SocketAddr) -> Self {
        let relay = Self { accepted: Arc::default(), cut: broadcast::channel(1).0 };
        let (accepted, cut) = (relay.accepted.clone(), relay.cut.clone());
        tokio::spawn(async move {
            loop {
                let (mut near, _) = listener.accept().await.unwrap();
                let mut cut = cut.subscribe();
                accepted.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(async move {
                    let mut far = TcpStream::connect(to).await.unwrap();
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                        _ = cut.recv() => {}
                    }
                });
            }
        });
        relay
    }
}

/// Of a broker that says each `interval` that it lives.
pub fn context(
    handle: CoordinatorHandle,
    registration: BrokerRegistrationRequest,
    image: watch::Receiver<Arc<MetadataImage>>,
    interval: Duration,
) -> HeartbeatContext {
    HeartbeatContext {
        handle,
        registration: watch::channel(registration).1,
        image,
        offline_dirs: Box::new(Vec::new),
        condition: Box::new(Default::default),
        on_peer_times: Box::new(|_, _| {}),
        on_registered: Box::new(|_| {}),
        on_membership: Box::new(|_| {}),
        has_stale_leaders: Box::new(|| false),
        interval,
        session: NEVER,
    }
}

/// A coordinator, and the way to it.
struct TestCoordinator {
    coordinator: Coordinator,
    handle: CoordinatorHandle,
    address: String,
    relay: Relay,
}

impl TestCoordinator {
    async fn open() -> Self {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(&ListenerOptions::new("CONTROLLER", any)).unwrap();
        let near = TcpListener::bind(any).await.unwrap();
        let address = near.local_addr().unwrap();
        let relay = Relay::start(near, listener.local_address());
        let endpoint =
            VoterEndpoint { name: "CONTROLLER".into(), host: "127.0.0.1".into(), port: address.port() };
        let files = FaultyFiles::new().shared();
        let options = CoordinatorOptions {
            config: [("broker.session.timeout.ms".to_owned(), NEVER.as_millis().to_string())].into(),
            listeners: vec![listener],
            advertised: vec![endpoint],
            ..CoordinatorOptions::new(files, "/meta".into(), Some(CLUSTER.to_owned()), 99, Uuid([9; 16]))
        };
        let (coordinator, handle) = Coordinator::start(options).unwrap();
        Self { coordinator, handle, address: address.to_string(), relay }
    }

    /// What is committed now, and each time that it changes.
    fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        let (handle, mut committed) = (self.handle.clone(), self.handle.committed());
        let (publish, images) = watch::channel(Arc::new(handle.image()));
        tokio::spawn(async move {
            while committed.changed().await.is_ok() {
                publish.send_replace(Arc::new(handle.image()));
            }
        });
        images
    }

    /// A broker registers and serves. It says that it lives when there is a reason, and not because time passes.
    async fn admit(&self, id: i32) -> (Arc<Lifecycle>, Heartbeats) {
        let options = RemoteOptions::new(vec![self.address.clone()], format!("broker-{id}"));
        let handle = CoordinatorHandle::remote(options);
        let registration = registration::request(&config(id, &[]), CLUSTER, &[], None, &[]);
        let epoch = registration::register(&handle, &registration, NEVER).await.unwrap();
        let (lifecycle, image) = (Lifecycle::new(BrokerId(id), epoch), self.images());
        let context = context(handle, registration, image.clone(), NEVER);
        let heartbeats = lifecycle.clone().start_heartbeats(context, &Handle::current());
        tokio::time::timeout(DEADLINE, lifecycle.serve(image)).await.in_time("an answer");
        (lifecycle, heartbeats)
    }

    async fn close(self) {
        let coordinator = self.coordinator;
        tokio::task::spawn_blocking(move || coordinator.stop()).await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_control_connection_breaks_makes_another_at_once() {
    let coordinator = TestCoordinator::open().await;
    let (_life, heartbeats) = coordinator.admit(1).await;
    let before = coordinator.relay.accepted.load(Ordering::Relaxed);
    coordinator.relay.cut.send(()).unwrap();
    until("another connection", || coordinator.relay.accepted.load(Ordering::Relaxed) > before).await;
    heartbeats.stop().await;
    coordinator.close().await;
}

/// On one thread, whose log lines are kept.
#[tokio::test]
async fn heartbeats_that_fail_are_told_once_a_minute() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
    // With only one subscriber, tracing disables for good a line that a thread without it reaches first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _kept = tracing::subscriber::set_default(lines.finish());
    // Nobody listens there.
    let options = RemoteOptions::new(vec!["127.0.0.1:1".to_owned()], "broker-1".to_owned());
    let registration = registration::request(&config(1, &[]), CLUSTER, &[], None, &[]);
    let image = watch::channel(Arc::new(MetadataImage::default())).1;
    let often = Duration::from_millis(1);
    let context = context(CoordinatorHandle::remote(options), registration, image, often);
    let beats = Arc::new(AtomicUsize::new(0));
    let counted = beats.clone();
    let offline = move || {
        counted.fetch_add(1, Ordering::Relaxed);
        Vec::new()
    };
    let context = HeartbeatContext { offline_dirs: Box::new(offline), session: often, ..context };
    let heartbeats = Lifecycle::new(BrokerId(1), 1).start_heartbeats(context, &Handle::current());
    until("several heartbeats", || beats.load(Ordering::Relaxed) > 5).await;
    heartbeats.stop().await;
    let text = std::fs::read_to_string(log.path()).unwrap();
    assert_eq!(text.matches("a heartbeat to the controller has failed").count(), 1, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn others_hear_at_once_where_a_broker_listens_now() {
    let coordinator = TestCoordinator::open().await;
    let request = registration::request(&config(1, &[]), CLUSTER, &[], None, &[]);
    let epoch = registration::register(&coordinator.handle, &request, NEVER).await.unwrap();
    let (lifecycle, images) = (Lifecycle::new(BrokerId(1), epoch), coordinator.images());
    let wanted = watch::Sender::new(request.clone());
    let context = context(coordinator.handle.clone(), request, images.clone(), NEVER);
    let context = HeartbeatContext { registration: wanted.subscribe(), ..context };
    let heartbeats = lifecycle.clone().start_heartbeats(context, &Handle::current());
    tokio::time::timeout(DEADLINE, lifecycle.serve(images)).await.in_time("an answer");
    wanted.send_modify(|request| request.listeners[0].port = 9094);
    let own = || coordinator.handle.image().broker(BrokerId(1)).unwrap().clone();
    until("the new port", || own().endpoints[0].port == 9094).await;
    assert_eq!((own().epoch, own().fenced, lifecycle.epoch()), (epoch, false, epoch), "it stays who it is");
    heartbeats.stop().await;
    coordinator.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_gives_up_is_fenced_at_once() {
    let coordinator = TestCoordinator::open().await;
    let (lifecycle, heartbeats) = coordinator.admit(1).await;
    let is_fenced = || coordinator.handle.image().broker(BrokerId(1)).unwrap().fenced;
    lifecycle.resign(&coordinator.handle.image()).await;
    assert!(!is_fenced(), "nobody else could lead");
    // It serves a moment before the time of its heartbeat is noted.
    until("its certainty", || !lifecycle.may_be_deposed(&coordinator.handle.image())).await;
    assert!(lifecycle.may_be_deposed(&MetadataImage::default()), "it has not applied yet what was decided");
    let (_other, others) = coordinator.admit(2).await;
    lifecycle.resign(&coordinator.handle.image()).await;
    until("its fence", is_fenced).await;
    assert!(
        lifecycle.may_be_deposed(&coordinator.handle.image()),
        "others may lead what it takes for its own"
    );
    assert!(!coordinator.handle.image().broker(BrokerId(2)).unwrap().fenced);
    heartbeats.stop().await;
    others.stop().await;
    coordinator.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_has_not_been_heard_for_a_while_knows_nothing_until_it_is() {
    let coordinator = TestCoordinator::open().await;
    let (lifecycle, heartbeats) = coordinator.admit(1).await;
    let images = coordinator.images();
    heartbeats.stop().await;
    let often = Duration::from_millis(10);
    let begin = || {
        let registration = registration::request(&config(1, &[]), CLUSTER, &[], None, &[]);
        let context = context(coordinator.handle.clone(), registration, images.clone(), often);
        lifecycle.clone().start_heartbeats(context, &Handle::current())
    };
    let heartbeats = begin();
    lifecycle.confirm_leadership(images.clone()).await;
    assert!(!lifecycle.may_be_deposed(&images.borrow()));
    heartbeats.stop().await;
    until("doubt", || lifecycle.may_be_deposed(&images.borrow())).await;
    let confirmed = tokio::spawn({
        let (lifecycle, images) = (lifecycle.clone(), images.clone());
        async move { lifecycle.confirm_leadership(images).await }
    });
    let heartbeats = begin();
    confirmed.await.unwrap();
    assert!(!lifecycle.may_be_deposed(&images.borrow()));
    heartbeats.stop().await;
    coordinator.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_fenced_tells_nobody_where_its_logs_end() {
    let cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let node = cluster.leader("t");
    let client = node.client().await;
    assert_eq!(produce(&client, "t", batch(&["v".to_owned()]), -1).await.0, ErrorCode::None);
    assert_eq!(latest(&client, "t").await, (ErrorCode::None, 1));
    node.lifecycle.resign(&node.state.image()).await;
    let registration = registration::request(&config(node.id, &[]), CLUSTER, &[], None, &[]);
    let (handle, image) = (cluster.handle.clone(), node.state.partitions.images.clone());
    let context = context(handle, registration, image, Duration::from_millis(10));
    let heartbeats = node.lifecycle.clone().start_heartbeats(context, &Handle::current());
    until("it to know", || node.lifecycle.may_be_deposed(&node.state.image())).await;
    assert_eq!(latest(&client, "t").await.0, ErrorCode::NotLeaderOrFollower);
    heartbeats.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_fenced_between_heartbeats_is_not_ready() {
    let coordinator = TestCoordinator::open().await;
    let (handle, images) = (&coordinator.handle, coordinator.images());
    let request = registration::request(&config(1, &[]), CLUSTER, &[], None, &[]);
    let broker_epoch = registration::register(handle, &request, NEVER).await.unwrap();
    images.clone().wait_for(|image| image.index() >= broker_epoch).await.unwrap();
    let (report, membership) = watch::channel(None);
    let context = HeartbeatContext {
        on_membership: Box::new(move |now| report.send(Some(now)).unwrap()),
        ..context(handle.clone(), request, images.clone(), NEVER)
    };
    let lifecycle = Lifecycle::new(BrokerId(1), broker_epoch);
    let heartbeats = lifecycle.clone().start_heartbeats(context, &Handle::current());
    tokio::time::timeout(DEADLINE, lifecycle.serve(images)).await.in_time("an answer");
    let fence = BrokerHeartbeatRequest { broker_id: 1, broker_epoch, want_fence: true, ..Default::default() };
    handle.broker_heartbeat(fence).await.unwrap();
    until("it to report that", || *membership.borrow() == Some(Membership::Fenced)).await;
    heartbeats.stop().await;
    coordinator.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_response_shows_that_the_metadata_is_stale() {
    let coordinator = TestCoordinator::open().await;
    let (lifecycle, heartbeats) = coordinator.admit(1).await;
    let (_other, others) = coordinator.admit(2).await;
    heartbeats.stop().await;
    let (publish, images) = watch::channel(Arc::new(coordinator.handle.image()));
    let request = registration::request(&config(1, &[]), CLUSTER, &[], None, &[]);
    let context = context(coordinator.handle.clone(), request, images, NEVER);
    let heartbeats = lifecycle.clone().start_heartbeats(context, &Handle::current());
    lifecycle.resign(&coordinator.handle.image()).await;
    until("the response", || lifecycle.is_replaced()).await;
    until("current metadata to end that", || {
        publish.send_replace(Arc::new(coordinator.handle.image()));
        !lifecycle.is_replaced()
    })
    .await;
    heartbeats.stop().await;
    others.stop().await;
    coordinator.close().await;
}
