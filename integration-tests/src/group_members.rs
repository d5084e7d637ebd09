//! Simulates many group members on few threads, each with its own connection. To a coordinator they behave like real
//! ones: they join, the leader assigns, all send heartbeats, and they join again when required.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};
use ottla_protocol::generated::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ottla_protocol::wire::Str;
use ottla_test_support::InTime as _;
use ottla_transport::client::{Client, ClientOptions};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::wait_until;
use crate::wire::Connection;

/// An empty subscription or assignment. Its contents only matter to members.
const NOTHING: &[u8] = &[0; 10];
const PROTOCOL: &str = "range";
const REPLY_MAX: Duration = Duration::from_secs(120);
const STEP_MAX: Duration = Duration::from_secs(60);
const JOIN_VERSION: i16 = 9;

/// Settings of members.
#[derive(Clone, Copy)]
pub struct MemberSettings {
    /// `session.timeout.ms`.
    pub session_ms: i32,
    /// `max.poll.interval.ms`.
    pub rebalance_ms: i32,
    /// `heartbeat.interval.ms`.
    pub heartbeat: Duration,
}

impl Default for MemberSettings {
    fn default() -> MemberSettings {
        MemberSettings { session_ms: 10_000, rebalance_ms: 60_000, heartbeat: Duration::from_secs(3) }
    }
}

/// Members of one or more groups. Dropping this kills all of them at once: the connections are closed, but no member
/// leaves.
pub struct GroupMembers {
    address: SocketAddr,
    members: Vec<JoinHandle<()>>,
    groups: Vec<(String, Vec<Arc<Mutex<i32>>>)>,
    leaving: watch::Sender<bool>,
    runtime: Runtime,
}

impl GroupMembers {
    /// Starts `size` members of each group, all at once.
    pub fn start(
        address: SocketAddr,
        groups: &[String],
        size: usize,
        settings: MemberSettings,
    ) -> GroupMembers {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let (leaving, _) = watch::channel(false);
        let mut group_members =
            GroupMembers { address, members: Vec::new(), groups: Vec::new(), leaving, runtime };
        for name in groups {
            let generations: Vec<_> = (0..size).map(|_| Arc::new(Mutex::new(-1))).collect();
            for generation in &generations {
                let member = Member {
                    address,
                    group: name.as_str().into(),
                    id: Str::default(),
                    settings,
                    generation: Arc::clone(generation),
                };
                group_members
                    .members
                    .push(group_members.runtime.spawn(member.run(group_members.leaving.subscribe())));
            }
            group_members.groups.push((name.clone(), generations));
        }
        group_members
    }

    /// Waits until every group is stable with exactly these members, all in one generation. Returns the generations.
    pub fn wait_until_stable(&self, limit: Duration) -> Vec<i32> {
        let mut connection = Connection::open(self.address);
        let one = |(name, members): &(String, Vec<Arc<Mutex<i32>>>)| {
            wait_until(limit, &format!("{} members of {name} to settle", members.len()), || {
                assert!(!self.members.iter().any(JoinHandle::is_finished), "a member has failed");
                let mut known =
                    members.iter().map(|generation| *generation.lock().expect("no panic while held"));
                let first = known.next().expect("a member");
                if first < 0 || known.any(|generation| generation != first) {
                    return None;
                }
                let described = connection.describe_group(name);
                let stable = &*described.group_state == "Stable" && described.members.len() == members.len();
                stable.then_some(first)
            })
        };
        self.groups.iter().map(one).collect()
    }

    /// Makes all members leave their groups.
    pub fn leave(mut self) {
        self.leaving.send_replace(true);
        let members = std::mem::take(&mut self.members);
        self.runtime.block_on(async {
            for member in members {
                tokio::time::timeout(STEP_MAX, member).await.in_time("it leaves in time").expect("it leaves");
            }
        });
    }
}

impl Drop for GroupMembers {
    fn drop(&mut self) {
        self.members.iter().for_each(JoinHandle::abort);
    }
}

struct Member {
    address: SocketAddr,
    group: Str,
    /// Empty until the coordinator has assigned one.
    id: Str,
    settings: MemberSettings,
    /// Visible to others; -1 while the member is not in a generation.
    generation: Arc<Mutex<i32>>,
}

impl Member {
    async fn run(mut self, mut leaving: watch::Receiver<bool>) {
        let options = ClientOptions { request_max: REPLY_MAX, connect_max: STEP_MAX, ..Default::default() };
        let client = Client::connect_with(self.address, options).await.expect("the broker listens");
        while !*leaving.borrow() {
            let Some(generation) = self.join(&client).await else { continue };
            *self.generation.lock().expect("no panic while held") = generation;
            self.heartbeat(&client, generation, &mut leaving).await;
            *self.generation.lock().expect("no panic while held") = -1;
        }
        let member = MemberIdentity { member_id: self.id, ..Default::default() };
        let request = LeaveGroupRequest { group_id: self.group, members: vec![member], ..Default::default() };
        let reply: LeaveGroupResponse = client.call(&request, 5).await.expect("a reply");
        assert_eq!(reply.error_code, 0);
    }

    /// One round of JoinGroup and SyncGroup. Returns the generation, or `None` if another round is needed.
    async fn join(&mut self, client: &Client) -> Option<i32> {
        let protocol = JoinGroupRequestProtocol {
            name: PROTOCOL.into(),
            metadata: Bytes::from_static(NOTHING),
            ..Default::default()
        };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: self.settings.session_ms,
            rebalance_timeout_ms: self.settings.rebalance_ms,
            member_id: self.id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let joined: JoinGroupResponse = client.call(&request, JOIN_VERSION).await.expect("a reply");
        self.check_error(joined.error_code)?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            self.id = joined.member_id;
            return None;
        }
        self.id = joined.member_id.clone();
        let assign = |id: &Str| SyncGroupRequestAssignment {
            member_id: id.clone(),
            assignment: Bytes::from_static(NOTHING),
            ..Default::default()
        };
        // Only the leader receives the list of members.
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments: joined.members.iter().map(|member| assign(&member.member_id)).collect(),
            ..Default::default()
        };
        let synced: SyncGroupResponse = client.call(&request, 5).await.expect("a reply");
        self.check_error(synced.error_code)?;
        (synced.error_code == 0).then_some(joined.generation_id)
    }

    /// Sends heartbeats until there is another round or the member has to leave.
    async fn heartbeat(&mut self, client: &Client, generation: i32, leaving: &mut watch::Receiver<bool>) {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        // Both branches are cancel-safe: neither has started a request.
        while tokio::time::timeout(self.settings.heartbeat, leaving.wait_for(|leave| *leave)).await.is_err() {
            let reply: HeartbeatResponse = client.call(&request, 4).await.expect("a reply");
            if reply.error_code != 0 {
                self.check_error(reply.error_code);
                return;
            }
        }
    }

    /// Handles an error like a consumer: start over or retry. No other error may occur.
    fn check_error(&mut self, code: i16) -> Option<()> {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None | ErrorCode::MemberIdRequired) => Some(()),
            Some(ErrorCode::UnknownMemberId) => {
                self.id = Str::default();
                None
            }
            Some(
                ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable,
            ) => None,
            other => panic!("{}: {other:?} ({code})", self.group),
        }
    }
}
