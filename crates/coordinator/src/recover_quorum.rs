//! The subcommand `recover-quorum`: when most voters of the metadata quorum are permanently lost, it makes a remaining one the only
//! voter, which others can join.
//!
//! From then on the node votes under a new directory id, so that messages of the old voters no longer reach it. They may have committed
//! entries that it lacks, and it will decide something else in their place. So its log continues far beyond the end of theirs: a node
//! that returns with an old log is behind, and gets the whole metadata instead. All of this takes effect with one write of
//! `quorum-state`: after an interruption the node is either the old voter or the new one.
//!
//! The jump in the log is needed because the Raft library assumes that whatever a follower has committed is also in the leader's log. The
//! new id is needed because this node cannot keep a majority of the old voters from electing a leader among themselves: a node that
//! addresses it by the old id is told to end (`LocalNode::leave`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use ottla_cluster::image::{ApplyError, MetadataDelta, MetadataImage, MetadataRecord};
use ottla_process::config::{self, Reader, StaticSettings};
use ottla_process::{random, runner};
use ottla_protocol::generated::records::{BucketOwnerRecord, ProducerIdsRecord};
use ottla_storage::directory::{DirectoryError, LockedDirectory};
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;
use ottla_storage::names::METADATA_DIR;

use crate::coordinator::CoordinatorOptions;
use crate::error::OpenError;
use crate::hard_state::{FILE_NAME, HardState};
use crate::limits::CONNECT_MAX;
use crate::metadata_log::MetadataLog;
use crate::raft::snapshot::Snapshot;
use crate::raft::{Membership, StoredMembership, VoterId, entry_id, recovery, to_i64};
use crate::startup::{DirectoryState, Startup};
use crate::voter_id_file;

/// How far numbers jump that must not be used twice: farther than other nodes may have got meanwhile, but not so far that repeated
/// recoveries exhaust them.
const ENTRIES_AHEAD: i64 = 1_000_000_000;
const TERMS_AHEAD: i32 = 1_000_000;
const EPOCHS_AHEAD: i32 = 100_000;
const PRODUCER_IDS_AHEAD: i64 = 1_000_000_000_000;

/// Arguments of `recover-quorum`.
#[derive(Clone, Debug, Args)]
pub struct RecoverQuorumArgs {
    /// Makes the change; without this option, the command only shows the state of this node
    #[arg(long)]
    pub yes: bool,
    /// Confirms that all other coordinators are stopped, although something listens at the address of one of them
    #[arg(long)]
    pub others_are_stopped: bool,
}

/// Prints what this node knows of the metadata, and with `--yes` makes it the only voter.
///
/// # Errors
/// When `--yes` is missing, the process or another coordinator is running, this node has no metadata or needs no recovery, or something
/// cannot be read or written.
pub fn run(settings: &StaticSettings, args: &RecoverQuorumArgs) -> anyhow::Result<()> {
    let r = Reader::new(settings)?;
    let dir = config::metadata_log_dir(&r, &config::log_dirs(&r)?)?;
    let state = dir.join(METADATA_DIR).join(FILE_NAME);
    if !state.try_exists().with_context(|| state.display().to_string())? {
        return Err(no_log(&dir));
    }
    runner::check_owner(&state)?;
    let files: Arc<dyn Files> = Arc::new(RealFiles);
    let locked = match LockedDirectory::lock(files.clone(), dir.clone()) {
        Err(DirectoryError::Locked { path }) => bail!("{} is in use: stop its process first", path.display()),
        taken => taken?,
    };
    let options = CoordinatorOptions::new(files, dir, None, config::node_id(&r)?, random::id());
    let survivor = Survivor::read(options)?;
    say(&survivor.summary())?;
    ensure!(
        args.yes,
        "nothing was changed. With --yes this node becomes the only voter; committed entries that it lacks are then lost. docs/repair/lost-quorum.md \
         describes which node to choose if most voters are lost permanently, and what to do before"
    );
    if !args.others_are_stopped
        && let Some(address) = survivor.listening_member()
    {
        bail!(
            "nothing was changed: a process listens at {address}, the address of another coordinator. While most voters are running, no \
             recovery is needed; otherwise stop all other coordinators first. If they are stopped, and another program listens there, add \
             --others-are-stopped"
        );
    }
    let own = survivor.become_only_voter()?;
    drop(locked);
    say(&format!("node {own} is the only voter now: start it, then the others, which join it as new voters"))
}

/// Whether the quorum was recovered between the entries at these indexes, so that what the first had may be forgotten and not deleted.
#[must_use]
pub fn is_recovered_between(earlier_index: i64, later_index: i64) -> bool {
    // The jump begins at the survivor's last entry, which may be below the earlier one.
    later_index.saturating_sub(earlier_index) >= ENTRIES_AHEAD / 2
}

/// The state of a remaining node.
pub(crate) struct Survivor {
    options: CoordinatorOptions,
    me: VoterId,
    state: HardState,
    /// All entries on disk, committed or not.
    found: Snapshot,
    /// Index of the last entry in the snapshot on disk.
    snapshot: Option<i64>,
}

impl Survivor {
    /// Reads the state on disk.
    ///
    /// # Errors
    /// When it cannot be read, is empty, or the node is the only voter already.
    pub(crate) fn read(options: CoordinatorOptions) -> anyhow::Result<Self> {
        let (Startup { options, me, .. }, directory_state) = Startup::begin(options)?;
        let DirectoryState::Member(state) = directory_state else { return Err(no_log(&options.dir)) };
        let dir = options.dir.join(METADATA_DIR);
        let log = MetadataLog::open(&options.files, dir.clone(), &state, (options.clock)())?;
        let snapshot = Snapshot::read(me, &options.files, &dir)
            .map_err(|(path, error)| OpenError::Snapshot { path, error })?;
        // No other node is left to say which entries are committed, so that all of them count.
        let whole = HardState { committed: i64::MAX, ..state.clone() };
        let (applied, _) = recovery::replay(&log, snapshot.as_ref(), &whole, me)?;
        let Some(last) = applied.last else {
            bail!("node {me} has no metadata yet: run this on a node that has some")
        };
        let found = Snapshot { image: applied.image, last, membership: applied.membership };
        ensure!(
            !found.membership.membership().voter_ids().eq([me]),
            "node {me} is already the only voter: there is nothing to recover, start it"
        );
        let snapshot = snapshot.map(|snapshot| to_i64(snapshot.last.index));
        Ok(Self { options, me, state, found, snapshot })
    }

    fn members(&self) -> &Membership {
        self.found.membership.membership()
    }

    /// The information for the operator's decision.
    pub(crate) fn summary(&self) -> String {
        let members = self.members();
        let voters = members.voter_ids().map(|id| {
            let endpoint = members.get_node(&id).and_then(|node| node.endpoints.first());
            endpoint.map_or_else(|| id.to_string(), |endpoint| format!("{id} at {endpoint}"))
        });
        let voters: Vec<_> = voters.collect();
        let is_voter = members.voter_ids().any(|id| id == self.me);
        let role = if is_voter { "votes" } else { "did not vote, and may lack many committed entries" };
        let snapshot = self.snapshot.map_or_else(|| "none".to_owned(), |index| format!("of entry {index}"));
        format!(
            "node: {}, {role}\ncluster: {}\nvoters: {}\nlast entry: {} of term {}\nsnapshot: {snapshot}\nhighest term seen: {}",
            self.me,
            self.state.cluster_id,
            voters.join(", "),
            self.found.last.index,
            self.found.last.committed_leader_id().term,
            self.state.term,
        )
    }

    /// The address of another member that accepts connections.
    fn listening_member(&self) -> Option<String> {
        let others = self.members().nodes().filter(|(id, _)| id.id != self.me.id);
        let mut addresses = others.filter_map(|(_, node)| Some(node.endpoints.first()?.to_string()));
        addresses
            .find(|address| address.to_socket_addrs().into_iter().flatten().any(|address| listens(&address)))
    }

    /// Makes this node the only voter, and returns its new id.
    ///
    /// # Errors
    /// When something cannot be written. Then either nothing has changed, or everything is done.
    pub(crate) fn become_only_voter(self) -> anyhow::Result<VoterId> {
        let Self { mut options, me, mut state, found, .. } = self;
        let own = VoterId { id: me.id, directory_id: voter_id_file::read_or_draw(&mut options)? };
        let node = found.membership.membership().get_node(&me).cloned().unwrap_or_default();
        let alone = Membership::new(vec![BTreeSet::from([own])], BTreeMap::from([(own, node)]))
            .map_err(|error| OpenError::Raft(error.to_string()))?;
        let (files, dir) = (&options.files, options.dir.join(METADATA_DIR));
        let term = state.term.max(found.last.committed_leader_id().term) + TERMS_AHEAD;
        let index = to_i64(found.last.index) + ENTRIES_AHEAD;
        let last = entry_id(term, index);
        let (image, membership) =
            (with_numbers_ahead(&found.image, index)?, StoredMembership::new(Some(last), alone));
        // The log ends far below the snapshot. At the next start it continues after the snapshot.
        Snapshot { image, last, membership }.write_for(own, files, &dir)?;
        state.former_directory_id = Some(state.directory_id);
        state.directory_id = own.directory_id.to_string();
        state.term = term;
        state.voted_id = own.id;
        state.voted_directory_id = own.directory_id.to_string();
        state.vote_granted = Some(false);
        // Until this is written the node is the old voter, and the snapshot belongs to nobody.
        state.write(files, &dir)?;
        Ok(own)
    }
}

/// The same metadata as of the entry at `index`, with epochs and producer ids far ahead of those in an old log. If a producer id were
/// allocated twice, new records would count as duplicates; if a leader epoch were used twice, different logs would count as equal. New
/// topics also begin far ahead: clients may know epochs of topics with their names that this log does not contain.
fn with_numbers_ahead(old: &MetadataImage, index: i64) -> Result<MetadataImage, ApplyError> {
    let (mut image, mut delta) = (old.clone(), MetadataDelta::default());
    for record in old.to_records() {
        if let MetadataRecord::Partition(mut partition) = record {
            partition.leader_epoch = partition.leader_epoch.saturating_add(EPOCHS_AHEAD);
            partition.partition_epoch = partition.partition_epoch.saturating_add(EPOCHS_AHEAD);
            image.apply(&partition.into(), &mut delta)?;
        }
    }
    let next_producer_id = old.next_producer_id().saturating_add(PRODUCER_IDS_AHEAD);
    let first_leader_epoch = old.first_leader_epoch().0.saturating_add(EPOCHS_AHEAD);
    let given_out =
        ProducerIdsRecord { next_producer_id, first_leader_epoch, ..ProducerIdsRecord::default() };
    image.apply(&given_out.into(), &mut delta)?;
    // The lost entries may have renewed the owner mark of tiered storage.
    let known = old.bucket_owner();
    let owner = BucketOwnerRecord { counter: known.counter + 1, may_adopt: true, ..known.clone() };
    image.apply(&owner.into(), &mut delta)?;
    image.set_index(index);
    Ok(image)
}

/// Whether a server waits for requests there. Sidecars and load balancers accept every connection, and close it when no server is behind
/// them.
fn listens(address: &SocketAddr) -> bool {
    let Ok(mut connection) = TcpStream::connect_timeout(address, CONNECT_MAX) else { return false };
    let heard = connection.set_read_timeout(Some(CONNECT_MAX)).and_then(|()| connection.read(&mut [0]));
    // A coordinator sends nothing before the first request.
    heard.is_err_and(|error| error.kind() != ErrorKind::ConnectionReset)
}

fn no_log(dir: &Path) -> anyhow::Error {
    anyhow!(
        "there is no metadata log in {}: run this on a remaining voter, with the settings of its process",
        dir.display()
    )
}

fn say(text: &str) -> anyhow::Result<()> {
    writeln!(std::io::stdout(), "{text}").context("writing to standard output")
}
