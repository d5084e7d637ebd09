//! How a node without a cluster finds one: it says hello to the others until it finds a running quorum, or until all configured nodes
//! answer and none has ever been a member. Then the one with the lowest id founds the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_process::config::Voter;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::quorum_hello::{HelloListener, QuorumHelloRequest, QuorumHelloResponse};
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use crate::coordinator::QuorumOptions;
use crate::limits::{HELLO_INTERVAL, HELLO_LOG_INTERVAL, HELLO_MAX};
use crate::raft::local_node::LocalNode;
use crate::raft::network::connect;
use crate::raft::{VoterEndpoint, VoterId, VoterNode};
use crate::startup::Role;

/// Searches for a quorum.
pub(crate) struct QuorumDiscovery {
    pub(crate) local_node: Arc<LocalNode>,
    pub(crate) quorum: QuorumOptions,
    /// The id of the cluster if this node founds one.
    pub(crate) new_cluster_id: String,
    /// Why this node must not found a cluster, if so.
    pub(crate) obstacle: Option<String>,
}

/// An address with its answer.
pub(crate) type HelloAnswer = (String, Result<QuorumHelloResponse, String>);

/// The conclusion from the answers.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Become(Role),
    /// The reason to wait.
    Wait(String),
}

impl QuorumDiscovery {
    /// Repeats the search until this node has a role. Cancel-safe: only what other nodes have said is remembered.
    pub(crate) async fn find_role(&self) -> Role {
        let mut logged: Option<(Instant, String)> = None;
        loop {
            let answers = say_hello(&self.local_node, &self.addresses(), false, false).await;
            let why = match self.judge(&answers) {
                Verdict::Become(role) => return role,
                Verdict::Wait(why) => why,
            };
            let is_news = logged.as_ref().is_none_or(|(at, before)| {
                *before != why && at.elapsed() > HELLO_INTERVAL || at.elapsed() > HELLO_LOG_INTERVAL
            });
            if is_news {
                tracing::info!(node = %self.local_node.me, why, "waiting for the metadata quorum");
                logged = Some((Instant::now(), why));
            }
            tokio::time::sleep(HELLO_INTERVAL).await;
        }
    }

    fn addresses(&self) -> Vec<String> {
        addresses(&self.quorum, self.local_node.me.id)
    }

    fn judge(&self, answers: &[HelloAnswer]) -> Verdict {
        let members: Vec<_> = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
        let running: BTreeSet<_> = members
            .iter()
            .filter(|answer| answer.is_member && refusal(answer).is_none())
            .filter_map(|answer| answer.cluster_id.as_ref().map(Str::as_str))
            .collect();
        let mut running = running.into_iter();
        match (running.next(), running.next()) {
            (Some(one), Some(other)) => {
                return Verdict::Wait(format!("nodes of two clusters respond, {one} and {other}"));
            }
            (Some(one), None) => return Verdict::Become(Role::Joiner { cluster_id: one.to_owned() }),
            (None, _) => {}
        }
        let silent = answers.iter().filter_map(|(address, answer)| {
            let why = match answer {
                Ok(answer) => refusal(answer)?,
                Err(why) => why.clone(),
            };
            Some(format!("{address}: {why}"))
        });
        let obstacles: Vec<_> = self.obstacle.iter().cloned().chain(silent).collect();
        if !obstacles.is_empty() {
            return Verdict::Wait(obstacles.join("; "));
        }
        match &self.quorum {
            QuorumOptions::Alone => Verdict::Become(self.founder(BTreeMap::from([self.own()]))),
            QuorumOptions::Bootstrap(servers) => self.judge_servers(servers, &members),
            QuorumOptions::Voters(voters) => self.judge_voters(voters, answers),
        }
    }

    /// All servers answer, and none belongs to a quorum. If this node is the only server, it founds one.
    fn judge_servers(&self, servers: &[String], answers: &[&QuorumHelloResponse]) -> Verdict {
        let several =
            "to create a cluster of several coordinators, set controller.quorum.voters on each of them";
        if answers.iter().any(|answer| identity(answer) != self.local_node.me) {
            return Verdict::Wait(format!("no node of a running quorum responds yet; {several}"));
        }
        match servers.iter().find(|server| !self.is_own(server)) {
            Some(server) => {
                Verdict::Wait(format!("{server} leads to this node, and perhaps to others; {several}"))
            }
            None => Verdict::Become(self.founder(BTreeMap::from([self.own()]))),
        }
    }

    /// Whether an address at which this node answers can only be this node's. A DNS name may stand for all coordinators, and resolve to
    /// this one by chance.
    fn is_own(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
        // An IP address may be that of a load balancer in front of several nodes.
        let is_here = |ip: IpAddr| ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok();
        let is_number = || host.trim_matches(['[', ']']).parse().is_ok_and(is_here);
        let is_there = |endpoint: &VoterEndpoint| endpoint.to_string() == address;
        host == "localhost" || is_number() || self.local_node.node().endpoints.iter().any(is_there)
    }

    /// All configured voters answer, and none belongs to a cluster.
    fn judge_voters(&self, voters: &[Voter], answers: &[HelloAnswer]) -> Verdict {
        let mut found = BTreeMap::from([self.own()]);
        let others = voters.iter().filter(|voter| voter.id != self.local_node.me.id);
        for (voter, (address, answer)) in others.zip(answers) {
            let id = answer.as_ref().map(identity).expect("all have answered");
            if id.id != voter.id {
                return Verdict::Wait(format!("{address}: found node {} instead of {}", id.id, voter.id));
            }
            if answer.as_ref().is_ok_and(|answer| answer.cluster_id.is_some()) {
                return Verdict::Wait(format!(
                    "{address}: node {} belongs to a cluster, but has no metadata log",
                    id.id
                ));
            }
            found.insert(id, self.node(voter));
        }
        let lowest = found.keys().map(|id| id.id).min();
        match lowest {
            Some(lowest) if lowest != self.local_node.me.id => {
                Verdict::Wait(format!("waiting for node {lowest} to create the cluster"))
            }
            _ => Verdict::Become(self.founder(found)),
        }
    }

    fn founder(&self, voters: BTreeMap<VoterId, VoterNode>) -> Role {
        Role::Founder { cluster_id: self.new_cluster_id.clone(), voters }
    }

    fn own(&self) -> (VoterId, VoterNode) {
        (self.local_node.me, self.local_node.node())
    }

    fn node(&self, voter: &Voter) -> VoterNode {
        let own = self.local_node.node().endpoints.into_iter().next();
        let name = own.map(|endpoint| endpoint.name).unwrap_or_default();
        VoterNode { endpoints: vec![VoterEndpoint { name, host: voter.host.clone(), port: voter.port }] }
    }
}

pub(crate) fn identity(answer: &QuorumHelloResponse) -> VoterId {
    VoterId { id: answer.node_id, directory_id: answer.directory_id }
}

fn refusal(answer: &QuorumHelloResponse) -> Option<String> {
    let code = ErrorCode::from_code(answer.error_code);
    let why = answer.error_message.as_ref().map_or_else(|| format!("{code:?}"), ToString::to_string);
    (code != Some(ErrorCode::None)).then(|| format!("it refused: {why}"))
}

/// The addresses of the other configured nodes, in the order of the configuration.
pub(crate) fn addresses(quorum: &QuorumOptions, own: i32) -> Vec<String> {
    match quorum {
        QuorumOptions::Alone => Vec::new(),
        QuorumOptions::Voters(voters) => {
            let others = voters.iter().filter(|voter| voter.id != own);
            others.map(Voter::to_string).collect()
        }
        QuorumOptions::Bootstrap(servers) => servers.clone(),
    }
}

/// Says hello at all these addresses concurrently.
pub(crate) async fn say_hello(
    local_node: &LocalNode,
    addresses: &[String],
    wants_to_listen: bool,
    wants_to_vote: bool,
) -> Vec<HelloAnswer> {
    let own = local_node.node();
    let listeners = own.endpoints.iter().map(|endpoint| HelloListener {
        name: endpoint.name.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        ..HelloListener::default()
    });
    let request = QuorumHelloRequest {
        cluster_id: local_node.cluster_id().borrow().as_deref().map(Str::from),
        node_id: local_node.me.id,
        directory_id: local_node.me.directory_id,
        listeners: listeners.collect(),
        wants_to_listen,
        wants_to_vote,
        ..QuorumHelloRequest::default()
    };
    let asked = addresses.iter().map(|address| {
        let request = &request;
        async move {
            let answer = tokio::time::timeout(HELLO_MAX, ask(local_node, address.clone(), request)).await;
            (address.clone(), answer.unwrap_or_else(|_| Err(format!("no answer within {HELLO_MAX:?}"))))
        }
    });
    join_all(asked).await
}

async fn ask(
    local_node: &LocalNode,
    address: String,
    request: &QuorumHelloRequest,
) -> Result<QuorumHelloResponse, String> {
    let client = connect(local_node, address, None).await.map_err(|error| error.to_string())?;
    client.call(request, 0).await.map_err(|error| error.to_string())
}

/// The maximum duration of a whole round.
const _: () =
    assert!(HELLO_MAX.as_millis() + HELLO_INTERVAL.as_millis() < Duration::from_secs(4).as_millis());

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Uuid;
    use ottla_transport::client::Credentials;

    use super::*;

    /// Checks the verdict of a new node 1 when its servers answer as these nodes, which belong to no cluster.
    fn check(servers: &[&str], answering: &[i32], expected: &str) {
        let id = |id| VoterId { id, directory_id: Uuid([1; 16]) };
        let endpoint = VoterEndpoint { name: "CONTROLLER".to_owned(), host: "one".to_owned(), port: 9093 };
        let node = VoterNode { endpoints: vec![endpoint] };
        let local_node = LocalNode::new(id(1), node, None, Credentials::default(), None, false);
        let servers: Vec<_> = servers.iter().map(ToString::to_string).collect();
        let answer = |of: &i32| QuorumHelloResponse {
            node_id: *of,
            directory_id: id(*of).directory_id,
            ..QuorumHelloResponse::default()
        };
        let answers = servers.iter().cloned().zip(answering.iter().map(answer).map(Ok)).collect::<Vec<_>>();
        let discovery = QuorumDiscovery {
            local_node: Arc::new(local_node),
            quorum: QuorumOptions::Bootstrap(servers),
            new_cluster_id: "c".to_owned(),
            obstacle: None,
        };
        let found = match discovery.judge(&answers) {
            Verdict::Become(role) => format!("{role:?}"),
            Verdict::Wait(why) => why,
        };
        assert!(found.contains(expected), "{found}");
    }

    #[test]
    fn a_node_founds_a_cluster_only_where_nobody_else_can_be() {
        for own in ["one:9093", "localhost:9093", "127.0.0.1:9093", "[::1]:9093"] {
            check(&[own], &[1], "Founder");
        }
        check(&["coordinators:9093"], &[1], "coordinators:9093 leads to this node, and perhaps to others");
        check(&["one:9093", "two:9093"], &[1, 2], "set controller.quorum.voters");
    }
}
