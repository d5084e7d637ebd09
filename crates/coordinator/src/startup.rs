//! Start of a node: what it finds in its directory, and what it writes there when it becomes a member of a cluster.
//!
//! A node must never forget its promises to the others, such as its votes. The metadata log is its memory. A node with its log keeps the
//! id under which the promises were made, even if the log was moved to another directory. An old copy of the log does not count as
//! memory. A node without a log, whose directory is not new, may have lost its memory, and joins under a new id. If a marker outside of
//! the log's directory says that the node was a member, it founds no cluster either.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ottla_cluster::features::{OTTLA_FEATURE, OTTLA_FEATURE_LEVEL};
use ottla_cluster::image::MetadataRecord;
use ottla_process::config::check_voter_count;
use ottla_protocol::generated::records::FeatureLevelRecord;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::wire::Str;
use ottla_storage::meta::MetaProperties;
use ottla_storage::names::METADATA_DIR;

use crate::coordinator::{CoordinatorOptions, QuorumOptions};
use crate::directory_checks::{self, PriorMembership};
use crate::entry::{EntryError, EntryKind, LogEntry};
use crate::error::OpenError;
use crate::feed::PublishedMetadata;
use crate::hard_state::{FILE_NAME, FIRST_TERM, Founder, HardState};
use crate::member_marker::MemberMarker;
use crate::metadata_log::MetadataLog;
use crate::raft::acknowledged::Acknowledged;
use crate::raft::disk::Disk;
use crate::raft::local_node::LocalNode;
use crate::raft::quorum::RecoveredState;
use crate::raft::snapshot::{self, Snapshot};
use crate::raft::state_machine::{SnapshotStore, StateMachine};
use crate::raft::{Membership, VoterEndpoint, VoterId, VoterNode, membership, recovery};
use crate::reserve::Reserve;
use crate::voter_id_file;

pub(crate) type Entropy = Box<dyn FnMut() -> u64 + Send>;

/// The start of a node, from its options and its directory to an open log.
pub(crate) struct Startup {
    pub(crate) options: CoordinatorOptions,
    /// The id of this node.
    pub(crate) me: VoterId,
    /// The metadata log's directory.
    dir: PathBuf,
}

/// What the directory says about the node.
#[derive(Clone, Debug)]
pub(crate) enum DirectoryState {
    /// The node belongs to a cluster, and remembers its promises.
    Member(HardState),
    /// The node has never belonged to a cluster.
    Empty,
    /// The node belongs to a cluster, or may, but has no log: it joins that cluster and founds none.
    Returning(PriorMembership),
}

/// The role that a node without a log gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A founder writes the first entries, which contain the first voters. It leads the first term.
    Founder {
        /// The new cluster.
        cluster_id: String,
        /// The first voters.
        voters: BTreeMap<VoterId, VoterNode>,
    },
    /// A joiner gets everything from the leader.
    Joiner {
        /// The cluster.
        cluster_id: String,
    },
}

impl Startup {
    /// Checks the options and the directory. Writes nothing but the new id of a node that returns.
    ///
    /// # Errors
    /// When the options cannot make a quorum, or the directory has unexpected contents.
    pub(crate) fn begin(mut options: CoordinatorOptions) -> Result<(Self, DirectoryState), OpenError> {
        check_voters(&options)?;
        let dir = options.dir.join(METADATA_DIR);
        let found = HardState::read(&options.files, &dir)?;
        directory_checks::check_log_location(&options, found.is_some())?;
        let mut me = VoterId { id: options.node_id, directory_id: options.directory_id };
        let directory_state = if let Some(state) = found {
            me.directory_id = member_directory_id(&state, &options)?;
            DirectoryState::Member(state)
        } else {
            let prior = directory_checks::prior_membership(&options)?;
            let is_new = prior.is_none() && MetaProperties::read(&*options.files, &options.dir)?.is_none();
            if !is_new && !options.quorum.is_alone() {
                // This node may have voted under the directory's id and have forgotten that. A missing marker proves nothing, since
                // markers are moved together with logs.
                me.directory_id = voter_id_file::read_or_draw(&mut options)?;
                tracing::info!(
                    node = %me,
                    "this node is not new, but has no metadata log: it joins the quorum under a new directory id"
                );
            }
            prior.map_or(DirectoryState::Empty, DirectoryState::Returning)
        };
        Ok((Self { options, me, dir }, directory_state))
    }

    /// The addresses at which others reach this node.
    pub(crate) fn node(&self) -> VoterNode {
        VoterNode { endpoints: self.options.advertised.clone() }
    }

    /// This node as it presents itself to others.
    pub(crate) fn local_node(&self, directory_state: &DirectoryState) -> LocalNode {
        let (cluster_id, is_member) = match directory_state {
            DirectoryState::Member(state) => (Some(state.cluster_id.clone()), true),
            DirectoryState::Empty => (None, false),
            DirectoryState::Returning(prior) => (prior.cluster_id.clone(), false),
        };
        let may_have_cluster =
            cluster_id.is_none() && matches!(directory_state, DirectoryState::Returning(_));
        let (network, credentials) = (self.options.network.clone(), self.options.credentials.clone());
        let local_node = LocalNode::new(self.me, self.node(), network, credentials, cluster_id, is_member);
        if may_have_cluster {
            local_node.set_may_have_cluster();
        }
        if let DirectoryState::Member(state) = directory_state {
            local_node.set_former_id(state.former());
        }
        local_node
    }

    /// The id of a cluster that this node founds: the known one, the configured one, or a random one.
    pub(crate) fn new_cluster_id(&mut self) -> String {
        let known = self.options.cluster_id.clone().or_else(|| self.options.new_cluster_id.clone());
        known.unwrap_or_else(|| draw_id(&mut self.options.entropy).to_string())
    }

    /// Creates the state of a node in its new role, and the directory for its log.
    ///
    /// # Errors
    /// When the directory cannot be created, or the data directory belongs to another cluster.
    fn new_hard_state(&self, role: Role) -> Result<HardState, OpenError> {
        let options = &self.options;
        let (cluster_id, founders) = match role {
            Role::Founder { cluster_id, voters } => {
                (cluster_id, Some(voters.iter().map(|(id, node)| Founder::new(*id, node)).collect()))
            }
            Role::Joiner { cluster_id } => (cluster_id, None),
        };
        if let Some(own) = options.cluster_id.as_ref().filter(|own| **own != cluster_id) {
            let name = |cluster: &str| format!("a node of cluster {cluster}");
            return Err(OpenError::OtherNode { found: name(own), own: name(&cluster_id) });
        }
        options.files.create_dir_all(&self.dir)?;
        options.files.sync_dir(&options.dir)?;
        let is_founder = founders.is_some();
        let nobody = Uuid([0; 16]);
        let voted = if is_founder { self.me } else { VoterId { id: -1, directory_id: nobody } };
        Ok(HardState {
            cluster_id,
            node_id: self.me.id,
            directory_id: self.me.directory_id.to_string(),
            term: if is_founder { FIRST_TERM } else { 0 },
            voted_id: voted.id,
            voted_directory_id: voted.directory_id.to_string(),
            committed: -1,
            vote_granted: Some(is_founder),
            purged: None,
            founders,
            former_directory_id: None,
        })
    }

    /// Opens the log of a node that becomes a member, in its new role.
    ///
    /// # Errors
    /// When something cannot be read or written.
    pub(crate) fn become_member(
        self,
        role: Role,
        published: Arc<PublishedMetadata>,
    ) -> Result<(RecoveredState, Entropy), OpenError> {
        let is_founder = matches!(role, Role::Founder { .. });
        let hard_state = self.new_hard_state(role)?;
        let log = self.open_log(&hard_state)?;
        if log.end() > 0 || snapshot::exists(&self.options.files, &self.dir)? {
            return Err(OpenError::StateMissing(self.dir.join(FILE_NAME)));
        }
        if is_founder {
            // The sync of the first entries also brings this file to disk.
            hard_state.write_unsynced(&self.options.files, &self.dir)?;
        } else {
            hard_state.write(&self.options.files, &self.dir)?;
        }
        let (recovered, entropy) = self.read(log, hard_state, published)?;
        Ok((RecoveredState { is_founding: is_founder, ..recovered }, entropy))
    }

    /// Opens the log of an existing member.
    ///
    /// # Errors
    /// When something cannot be read or written.
    pub(crate) fn remain_member(
        self,
        hard_state: HardState,
        published: Arc<PublishedMetadata>,
    ) -> Result<(RecoveredState, Entropy), OpenError> {
        let log = self.open_log(&hard_state)?;
        self.read(log, hard_state, published)
    }

    fn open_log(&self, hard_state: &HardState) -> Result<MetadataLog, OpenError> {
        MetadataLog::open(&self.options.files, self.dir.clone(), hard_state, (self.options.clock)())
    }

    fn write_marker(&self, hard_state: &HardState) -> Result<(), OpenError> {
        let marker = MemberMarker::of(hard_state);
        if MemberMarker::read(&self.options.files, &self.options.dir)?.as_ref() != Some(&marker) {
            marker.write(&self.options.files, &self.options.dir)?;
        }
        Ok(())
    }

    /// Writes `meta.properties` if the data directory has none. Only done once there is a log: without a log, this file would mean that
    /// the log was lost.
    fn write_meta_properties(&self, cluster_id: &str) -> Result<(), OpenError> {
        let options = &self.options;
        if MetaProperties::read(&*options.files, &options.dir)?.is_none() {
            let meta = MetaProperties {
                cluster_id: cluster_id.to_owned(),
                node_id: BrokerId(options.node_id),
                directory_id: options.directory_id,
            };
            meta.write(&*options.files, &options.dir)?;
        }
        Ok(())
    }

    /// Reads the log up to the committed index.
    fn read(
        self,
        mut log: MetadataLog,
        hard_state: HardState,
        published: Arc<PublishedMetadata>,
    ) -> Result<(RecoveredState, Entropy), OpenError> {
        if hard_state.is_founder() {
            self.write_first_entries(&mut log, &hard_state)?;
        }
        let current = Snapshot::read(self.me, &self.options.files, &self.dir)
            .map_err(|(path, error)| OpenError::Snapshot { path, error })?;
        let (applied, growth) = recovery::replay(&log, current.as_ref(), &hard_state, self.me)?;
        directory_checks::check_log_owner(&self.options, self.me, applied.membership.membership())?;
        let mut view = recovery::view(&log, &hard_state)?;
        if view.last.max(applied.last).is_some_and(|last| last.committed_leader_id().term > hard_state.term) {
            return Err(OpenError::StateOutdated(self.dir.join(FILE_NAME)));
        }
        view.acknowledged = Acknowledged::read(&*self.options.files, &self.dir);
        // This must happen before the node answers any other.
        self.write_marker(&hard_state)?;
        voter_id_file::remove(&self.options.files, &self.options.dir)?;
        self.write_meta_properties(&hard_state.cluster_id)?;
        let Self { options, me, dir } = self;
        published.publish(applied.image.clone(), Vec::new());
        let snapshot_store = Arc::new(SnapshotStore::new(options.files.clone(), dir.clone(), current));
        let committed = applied.last;
        let limits = options.snapshots;
        let state_machine =
            StateMachine { applied, published: published.clone(), snapshot_store, growth, limits };
        let cluster_id = hard_state.cluster_id.clone();
        let disk = Disk {
            pacer: options.files.pacer(&options.dir),
            reserve: Reserve::new(options.files.clone(), &options.dir),
            files: options.files,
            dir,
            log,
            hard_state,
            clock: options.clock,
            synced: options.synced,
            stored_acknowledged: view.acknowledged.clone(),
            view: Arc::new(Mutex::new(view)),
            published,
            staged: None,
        };
        Ok((
            RecoveredState { me, cluster_id, disk, state_machine, committed, is_founding: false },
            options.entropy,
        ))
    }

    /// Writes the first entries of a cluster: the voters, then the finalized features. After a crash both may be missing, or the second
    /// one.
    fn write_first_entries(&self, log: &mut MetadataLog, state: &HardState) -> Result<(), OpenError> {
        let mut kinds = Vec::new();
        if log.end() == 0 {
            let broken = |error| OpenError::Membership { index: 0, error };
            let members = self.first_members(state)?;
            kinds.push(EntryKind::Membership(membership::encode(&members).map_err(broken)?));
        }
        if log.end() <= 1 {
            let name = Str::from_static(OTTLA_FEATURE);
            let level = FeatureLevelRecord {
                name,
                feature_level: OTTLA_FEATURE_LEVEL,
                ..FeatureLevelRecord::default()
            };
            let record = MetadataRecord::from(level)
                .encode()
                .map_err(|error| OpenError::Record { index: 1, error })?;
            kinds.push(EntryKind::Records(vec![record]));
        }
        if kinds.is_empty() {
            return Ok(());
        }
        let now_ms = (self.options.clock)();
        for (index, kind) in (log.end()..).zip(kinds) {
            let entry = LogEntry { index, term: state.term, node_id: self.me.id, kind };
            let broken = |error: EntryError| OpenError::Entry { index, error };
            let (header, payload) = entry.encode(now_ms).map_err(broken)?;
            log.append(&header, &payload, now_ms)?;
        }
        Ok(log.sync()?)
    }

    /// The first voters. A state from before quorums had several voters lists no founders: then this node is the only voter.
    fn first_members(&self, state: &HardState) -> Result<Membership, OpenError> {
        let mut nodes = BTreeMap::new();
        for founder in state.founders.iter().flatten() {
            nodes.insert(founder.voter()?, founder.node());
        }
        if nodes.is_empty() {
            nodes.insert(self.me, self.node());
        }
        let voters = nodes.keys().copied().collect();
        Membership::new(vec![voters], nodes).map_err(|error| OpenError::Raft(error.to_string()))
    }
}

/// Checks that the configured voters can make a quorum that includes this node.
fn check_voters(options: &CoordinatorOptions) -> Result<(), OpenError> {
    let QuorumOptions::Voters(voters) = &options.quorum else { return Ok(()) };
    let refused = |why: String| Err(OpenError::Quorum(why));
    let ids: std::collections::BTreeSet<_> = voters.iter().map(|voter| voter.id).collect();
    if ids.len() != voters.len() {
        return refused("controller.quorum.voters contains an id twice".to_owned());
    }
    if let Err((reason, advice)) = check_voter_count(voters.len()) {
        return refused(format!("controller.quorum.voters: {reason}; {advice}"));
    }
    if !ids.contains(&options.node_id) {
        return refused(format!("controller.quorum.voters does not name this node, {}", options.node_id));
    }
    Ok(())
}

/// The directory id of a member comes from its state, whatever `meta.properties` contains.
fn member_directory_id(state: &HardState, options: &CoordinatorOptions) -> Result<Uuid, OpenError> {
    let name = |cluster: &str, node: i32| format!("node {node} of cluster {cluster}");
    let found = name(&state.cluster_id, state.node_id);
    let own = name(options.cluster_id.as_ref().unwrap_or(&state.cluster_id), options.node_id);
    if own != found {
        return Err(OpenError::OtherNode { found, own });
    }
    let broken = || OpenError::Raft(format!("this node has the directory {}", state.directory_id));
    Uuid::parse(&state.directory_id).ok_or_else(broken)
}

pub(crate) fn draw_id(entropy: &mut Entropy) -> Uuid {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&entropy().to_be_bytes());
    bytes[8..].copy_from_slice(&entropy().to_be_bytes());
    Uuid(bytes)
}

impl Founder {
    fn new(id: VoterId, node: &VoterNode) -> Self {
        let endpoint = node.endpoints.first();
        Self {
            node_id: id.id,
            directory_id: id.directory_id.to_string(),
            listener: endpoint.map(|endpoint| endpoint.name.clone()).unwrap_or_default(),
            host: endpoint.map(|endpoint| endpoint.host.clone()).unwrap_or_default(),
            port: endpoint.map_or(0, |endpoint| endpoint.port),
        }
    }

    fn voter(&self) -> Result<VoterId, OpenError> {
        let directory_id = Uuid::parse(&self.directory_id)
            .ok_or_else(|| OpenError::Raft(format!("a founder has the directory {}", self.directory_id)))?;
        Ok(VoterId { id: self.node_id, directory_id })
    }

    fn node(&self) -> VoterNode {
        let endpoint =
            VoterEndpoint { name: self.listener.clone(), host: self.host.clone(), port: self.port };
        VoterNode { endpoints: if self.host.is_empty() { Vec::new() } else { vec![endpoint] } }
    }
}
