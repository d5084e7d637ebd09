//! Checks whether other nodes can connect to this broker at its advertised address. Otherwise the cluster would rely on it, and give it
//! partitions that nobody could write to or replicate.
//!
//! The broker first connects to itself. Lost packets prove nothing, since a firewall or NAT may block only that way: other brokers are
//! asked to try then. The first broker of a cluster has nobody to ask, and only warns. Names of listeners that are only for clients are
//! merely resolved, and an unknown one is a warning, since clients may know it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_coordinator::CoordinatorHandle;
use ottla_process::config::is_local_host;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, Listener};
use ottla_protocol::generated::reach_broker::{ReachBrokerRequest, ReachBrokerResponse};
use ottla_protocol::generated::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::{Client, ClientError, ClientOptions, Credentials, ExpectedNode};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::{AdvertisedListener, BrokerConfig};
use crate::membership::registration::RetryDelay;

/// How long the system sends ARP requests for an address, three times, before it reports that nobody has it.
const ARP_MAX: Duration = Duration::from_secs(3);
/// How long one connection attempt may take. With a shorter timeout, an unused address would look like one that does not respond.
const CONNECT_MAX: Duration = Duration::from_secs(6);
const _: () = assert!(CONNECT_MAX.as_secs() > ARP_MAX.as_secs());

/// Most other brokers that are asked whether they reach this one. Several, since one of them may itself be cut off.
const ASKED_MAX: usize = 3;
/// How long another broker may take to respond: it tries to connect meanwhile.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Connects to another process or to this one, and closes the connection.
///
/// # Errors
/// The system's error; `TimedOut` if nobody responds.
pub async fn connect(address: impl ToSocketAddrs) -> io::Result<()> {
    match timeout(CONNECT_MAX, TcpStream::connect(address)).await {
        Ok(connected) => connected.map(drop),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Connects to the address at which other brokers look for this one. Its listener is bound, but does not serve yet. Retries for `limit`,
/// since the host name may be new. Returns `false` if packets are lost: some networks do not route packets back to their sender, so that
/// other brokers have to be asked ([`ask_others`]).
///
/// # Errors
/// The name remains unknown, or nobody listens there.
pub async fn check(
    request: &BrokerRegistrationRequest,
    inter_broker: &str,
    limit: Duration,
) -> anyhow::Result<bool> {
    let Some(listener) = request.listeners.iter().find(|listener| &*listener.name == inter_broker) else {
        return Ok(true);
    };
    let (Listener { name, host, port, .. }, began) = (listener, Instant::now());
    let what = format!("connecting to this broker's advertised address {name}://{host}:{port}");
    let mut retry = RetryDelay::default();
    loop {
        let why = match connect((&**host, *port)).await {
            Ok(()) => return Ok(true),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Ok(false),
            Err(error) => error.to_string(),
        };
        if began.elapsed() >= limit {
            return Err(nobody_reaches(inter_broker, host, *port, &why));
        }
        retry.wait(&what, &why).await;
    }
}

fn nobody_reaches(listener: &str, host: &str, port: u16, why: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "nobody can reach this broker at {listener}://{host}:{port}: {why}; set advertised.listeners to an address that other brokers can \
         connect to (in Kubernetes the service needs publishNotReadyAddresses)"
    )
}

/// Warns of advertised host names that cannot be resolved here. This is not an error, since clients may be able to. If there are other
/// brokers, [`check`] has tested the listener between them.
pub async fn warn_of_unknown_names(config: Arc<BrokerConfig>, stop: CancellationToken) {
    let has_others = !config.quorum.addresses().is_empty();
    for AdvertisedListener { name, host, port } in &config.advertised_listeners {
        if has_others && *name == config.inter_broker_listener {
            continue;
        }
        // A name server may take long.
        match stop.run_until_cancelled(look_up(host, *port)).await {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::warn!(
                listener = name,
                host,
                %error,
                "cannot resolve the host name that this broker advertises to clients; make sure that they can resolve it, or set \
                 advertised.listeners to an address that they can connect to"
            ),
            None => return,
        }
    }
}

async fn look_up(host: &str, port: u16) -> io::Result<()> {
    lookup_host((host, port)).await.map(drop)
}

/// Has serving brokers try to connect to this one, which is registered with `epoch` but cannot reach itself. They retry for `limit`.
///
/// # Errors
/// Some brokers have tried, and none could connect. If none could try, there is only a warning.
pub async fn ask_others(
    image: &MetadataImage,
    cluster_id: &str,
    (me, epoch): (BrokerId, i64),
    inter_broker: &str,
    credentials: &Credentials,
    limit: Duration,
) -> anyhow::Result<()> {
    let Some(own) = image.broker(me).and_then(|broker| broker.endpoint(inter_broker)) else { return Ok(()) };
    let (address, began) = (own.address(), Instant::now());
    tracing::info!(
        address,
        "this broker cannot connect to its own advertised address: asking other brokers to try"
    );
    let mut retry = RetryDelay::default();
    loop {
        let mut asked = JoinSet::new();
        for other in image.brokers().filter(|broker| broker.id != me && !broker.fenced).take(ASKED_MAX) {
            let Some(endpoint) = other.endpoint(inter_broker) else { continue };
            let (at, credentials, id) = (endpoint.address(), credentials.clone(), other.id.0);
            let node = ExpectedNode::broker(cluster_id.to_owned(), id);
            asked.spawn(async move { (id, ask(at, node, me, epoch, &credentials).await) });
        }
        let mut refused = None;
        while let Some(answer) = asked.join_next().await {
            match answer.expect("asking does not panic") {
                (_, Ok(Reachability::Reachable)) => return Ok(()),
                (id, Ok(Reachability::Unreachable(why))) => {
                    refused = Some(format!("broker {id} tried, too: {why}"));
                }
                (id, Ok(Reachability::Unknown(why))) => {
                    tracing::info!(broker = id, why, "the broker cannot tell whether it reaches this one")
                }
                (id, Err(error)) => {
                    tracing::info!(broker = id, %error, "cannot ask a broker whether it reaches this one")
                }
            }
        }
        let Some(why) = refused else {
            tracing::warn!(
                address,
                "no broker could check whether this one is reachable at its advertised address; make sure that other nodes can connect there"
            );
            return Ok(());
        };
        if began.elapsed() >= limit {
            return Err(nobody_reaches(inter_broker, &own.host, own.port, &why));
        }
        retry.wait("waiting until other brokers can connect to this one", &why).await;
    }
}

/// Another broker's answer whether it can connect to this one.
enum Reachability {
    Reachable,
    Unreachable(String),
    Unknown(&'static str),
}

async fn ask(
    at: String,
    node: ExpectedNode,
    me: BrokerId,
    epoch: i64,
    credentials: &Credentials,
) -> Result<Reachability, ClientError> {
    let options = ClientOptions {
        client_id: Some(format!("broker-{}-joining", me.0)),
        connect_max: CONNECT_MAX,
        request_max: ANSWER_MAX,
        node: Some(node),
        ..ClientOptions::default()
    };
    let client = Client::connect_with(at, options.with(credentials)).await?;
    let request = ReachBrokerRequest { broker_id: me.0, broker_epoch: epoch, ..Default::default() };
    let response: ReachBrokerResponse = client.call(&request, 0).await?;
    Ok(match ErrorCode::from_code(response.error_code) {
        Some(ErrorCode::None) => Reachability::Reachable,
        Some(ErrorCode::BrokerNotAvailable) => {
            Reachability::Unreachable(response.error_message.unwrap_or_default().to_string())
        }
        code => Reachability::Unknown(code.map_or("unknown", ErrorCode::name)),
    })
}

/// Checks that other brokers find this one at its address. If another one had the same address, each would receive connections that are
/// meant for the other. Brokers on other machines would look for `localhost` on their own.
///
/// # Errors
/// Another broker that is alive has the same address. Or this one is at `localhost`, and another that is alive is not.
pub fn check_alone(image: &MetadataImage, me: BrokerId, inter_broker: &str) -> anyhow::Result<()> {
    let address = |broker: &Arc<BrokerImage>| {
        broker.endpoint(inter_broker).map(|listener| (listener.host.clone(), listener.port))
    };
    let Some((host, port)) = image.broker(me).and_then(address) else { return Ok(()) };
    let is_twin = |broker: &&Arc<BrokerImage>| {
        broker.id != me
            && !broker.fenced
            && address(broker).is_some_and(|other| other == (host.clone(), port))
    };
    let is_far = |broker: &&Arc<BrokerImage>| {
        !broker.fenced && address(broker).is_some_and(|(host, _)| !is_local_host(&host))
    };
    if is_local_host(&host)
        && let Some(far) = image.brokers().find(is_far)
    {
        anyhow::bail!(
            "broker {} cannot connect to this one at {inter_broker}://{host}:{port}, which is an address of its own machine; set \
             advertised.listeners to an address that other brokers can connect to",
            far.id.0
        );
    }
    match image.brokers().find(is_twin) {
        Some(twin) => anyhow::bail!(
            "broker {} is advertised at {inter_broker}://{host}:{port}, too; set advertised.listeners of each broker to its own address",
            twin.id.0
        ),
        None => Ok(()),
    }
}

/// Withdraws the registration of this broker after it was refused, since the cluster would report it as down. A broker with replicas stays
/// registered, since it is missed for a reason.
pub async fn withdraw(handle: &CoordinatorHandle, image: &MetadataImage, me: BrokerId) {
    let mut partitions = image.topics().flat_map(|topic| topic.partitions());
    if partitions.any(|(_, partition)| partition.replicas.contains(&me)) {
        return;
    }
    let request = UnregisterBrokerRequest { broker_id: me.0, ..UnregisterBrokerRequest::default() };
    if let Err(error) = handle.ask(&request).await {
        tracing::warn!(%error, "cannot unregister this broker");
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use ottla_cluster::image::MetadataDelta;
    use ottla_coordinator::{Coordinator, CoordinatorOptions};
    use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest};
    use ottla_protocol::generated::records::RegisterBrokerRecord;
    use ottla_protocol::generated::records::metadata::BrokerEndpoint;
    use ottla_protocol::ids::Uuid;
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::config::StaticSettings;
    use crate::membership::registration;

    fn advertised(host: &str, port: u16) -> BrokerRegistrationRequest {
        let listener = Listener { name: "INTERNAL".into(), host: host.into(), port, ..Listener::default() };
        BrokerRegistrationRequest { listeners: vec![listener], ..BrokerRegistrationRequest::default() }
    }

    #[tokio::test]
    async fn an_address_at_which_nobody_listens_is_refused_in_the_end() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        check(&advertised("127.0.0.1", port), "INTERNAL", Duration::ZERO).await.unwrap();
        drop(listener);
        let refused =
            check(&advertised("127.0.0.1", port), "INTERNAL", Duration::ZERO).await.unwrap_err().to_string();
        assert!(
            refused.starts_with(&format!("nobody can reach this broker at INTERNAL://127.0.0.1:{port}: ")),
            "{refused}"
        );
        assert!(refused.contains("; set advertised.listeners to "), "{refused}");
    }

    #[test]
    fn a_broker_at_localhost_has_no_place_among_others_that_are_not() {
        let image = |hosts: [&str; 2]| {
            let mut image = MetadataImage::default();
            for (id, host) in (1..).zip(hosts) {
                let endpoint = BrokerEndpoint {
                    name: "INTERNAL".into(),
                    host: host.into(),
                    port: 9000 + u16::try_from(id).unwrap(),
                    ..Default::default()
                };
                let broker = RegisterBrokerRecord {
                    broker_id: id,
                    end_points: vec![endpoint],
                    fenced: false,
                    ..Default::default()
                };
                image.apply(&broker.into(), &mut MetadataDelta::default()).unwrap();
            }
            image
        };
        let refused = |hosts, id| check_alone(&image(hosts), BrokerId(id), "INTERNAL").err();
        let text = refused(["localhost", "db2"], 1).unwrap().to_string();
        assert!(
            text.starts_with("broker 2 cannot connect to this one at INTERNAL://localhost:9001, "),
            "{text}"
        );
        assert!(refused(["localhost", "db2"], 2).is_none(), "the other broker is misconfigured");
        assert!(refused(["localhost", "127.0.0.1"], 1).is_none(), "all on one machine");
    }

    #[tokio::test]
    async fn a_broker_that_is_refused_is_not_missed_unless_it_has_replicas() {
        let (files, dir) = (FaultyFiles::new().shared(), PathBuf::from("/data"));
        files.create_dir_all(&dir).unwrap();
        let options = CoordinatorOptions::new(files, dir, Some("c".to_owned()), 1, Uuid([5; 16]));
        let (coordinator, handle) = Coordinator::start(options).unwrap();
        let config = BrokerConfig::from_settings(StaticSettings::default()).unwrap();
        let (request, me) =
            (registration::request(&config, "c", &[Uuid([6; 16])], None, &[]), BrokerId(config.node_id));
        registration::register(&handle, &request, Duration::ZERO).await.unwrap();
        withdraw(&handle, &handle.image(), me).await;
        assert!(handle.image().broker(me).is_none());

        registration::register(&handle, &request, Duration::ZERO).await.unwrap();
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        handle.create_topics(request).await.unwrap();
        withdraw(&handle, &handle.image(), me).await;
        assert!(handle.image().broker(me).is_some());
        coordinator.stop().unwrap();
    }
}
