//! Describes what requests change, and reads the result for each resource from their responses. No description contains a password, the
//! value of a setting or the metadata of an offset, since these may be secrets.

mod cluster;
mod groups;
mod security;
mod setting_values;
mod settings;
mod topics;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::sync::Arc;

use ottla_cluster::acl::ResourceType;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::limits::REQUEST_RECORDS_BYTES_MAX;
use ottla_protocol::generated::{self, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Message;

use super::event::{AUDIT_TEXT_BYTES_MAX, OK, Resource, UNKNOWN, cut};

/// Maximum memory for the descriptions of one request. The same amount again is available for the resources beyond that limit that exist
/// or were changed, so that a client cannot hide them behind names that do not exist.
pub(super) const DESCRIPTIONS_BYTES_MAX: usize = REQUEST_RECORDS_BYTES_MAX / 2;
/// The memory of a change without its texts.
const CHANGE_BYTES: usize = 200;

/// A request that may change the cluster.
trait Auditable {
    type Response: Message + 'static;

    fn describe(&self, changes: &mut Changes);

    /// By default, all error codes apply to all changes.
    fn results(response: &Self::Response, changes: &mut Changes) {
        response.error_codes(&mut |code| changes.overall_result(code));
    }
}

/// The changes that one request asks for.
#[derive(Default)]
pub struct Changes {
    list: Vec<Change>,
    /// The metadata before the request, for the names of topic ids.
    image: Option<Arc<MetadataImage>>,
    /// The group whose offsets are changed.
    group: Option<Resource>,
    bytes: usize,
    /// The number of changes that exceeded [`DESCRIPTIONS_BYTES_MAX`].
    omitted: usize,
    results: BTreeMap<Key, BTreeSet<&'static str>>,
    /// The results of the request as a whole.
    overall: BTreeSet<&'static str>,
    read_results: Option<fn(&dyn Any, &mut Changes)>,
}

pub(super) struct Change {
    key: Key,
    pub resources: Vec<Resource>,
    /// A description that also names the resources.
    pub text: String,
}

/// How a response refers to a change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Resource(Resource),
    Position(usize),
}

impl Changes {
    /// `None` if the request changes nothing that is audited.
    #[must_use]
    pub fn of(request: &dyn Any, image: &dyn Fn() -> Arc<MetadataImage>) -> Option<Self> {
        macro_rules! any_of {
            ($($module:ident::$request:ident,)*) => {$(
                if let Some(request) = request.downcast_ref::<generated::$module::$request>() {
                    return Self::of_type(request, image());
                }
            )*};
        }
        any_of! {
            offset_commit::OffsetCommitRequest,
            txn_offset_commit::TxnOffsetCommitRequest,
            commit_copied_offsets::CommitCopiedOffsetsRequest,
            alter_share_group_offsets::AlterShareGroupOffsetsRequest,
            offset_delete::OffsetDeleteRequest,
            delete_share_group_offsets::DeleteShareGroupOffsetsRequest,
            delete_groups::DeleteGroupsRequest,
            leave_group::LeaveGroupRequest,
            initialize_share_group_state::InitializeShareGroupStateRequest,
            write_share_group_state::WriteShareGroupStateRequest,
            delete_share_group_state::DeleteShareGroupStateRequest,
            create_topics::CreateTopicsRequest,
            delete_topics::DeleteTopicsRequest,
            create_partitions::CreatePartitionsRequest,
            delete_records::DeleteRecordsRequest,
            write_txn_markers::WriteTxnMarkersRequest,
            alter_copies::AlterCopiesRequest,
            append_batches::AppendBatchesRequest,
            elect_leaders::ElectLeadersRequest,
            alter_partition_reassignments::AlterPartitionReassignmentsRequest,
            alter_replica_log_dirs::AlterReplicaLogDirsRequest,
            update_features::UpdateFeaturesRequest,
            unregister_broker::UnregisterBrokerRequest,
            add_raft_voter::AddRaftVoterRequest,
            remove_raft_voter::RemoveRaftVoterRequest,
            manage_tiers::ManageTiersRequest,
            manage_faults::ManageFaultsRequest,
            alter_user_scram_credentials::AlterUserScramCredentialsRequest,
            create_acls::CreateAclsRequest,
            delete_acls::DeleteAclsRequest,
            alter_configs::AlterConfigsRequest,
            incremental_alter_configs::IncrementalAlterConfigsRequest,
            alter_client_quotas::AlterClientQuotasRequest,
        }
        None
    }

    fn of_type<Q: Auditable>(request: &Q, image: Arc<MetadataImage>) -> Option<Self> {
        let mut changes = Self { image: Some(image), ..Self::default() };
        changes.read_results = Some(|response, changes| {
            Q::results(response.downcast_ref().expect("the response belongs to the request"), changes);
        });
        request.describe(&mut changes);
        (!changes.list.is_empty()).then_some(changes)
    }

    /// A change that only its handler can describe. Its result is set by [`super::PendingChange::ended`].
    #[must_use]
    pub fn single(resource: Resource, text: &str) -> Self {
        let mut changes = Self::default();
        changes.add_text(resource, || cut(text).to_owned());
        changes
    }

    /// Adds a change with a text such as `topic "orders": ACTION`.
    fn add(&mut self, resource: Resource, action: impl Display) {
        if self.admit() {
            self.push_action(resource, &action);
        } else if resource.kind == "Topic"
            && self.image.as_ref().is_some_and(|it| it.topic_by_name(&resource.name).is_some())
        {
            self.add_by_name(resource);
        }
    }

    fn add_text(&mut self, resource: Resource, text: impl FnOnce() -> String) {
        if self.admit() {
            self.push(Key::Resource(resource.clone()), vec![resource], text());
        }
    }

    /// Adds a change that the response identifies only by its position, and that is therefore never omitted.
    fn add_next(&mut self, resources: Vec<Resource>, text: String) {
        self.push(Key::Position(self.list.len()), resources, text);
    }

    /// Adds a resource that the request does not name, or that was omitted, unless it is listed already.
    fn add_by_name(&mut self, resource: Resource) {
        if self.bytes < 2 * DESCRIPTIONS_BYTES_MAX
            && !self.results.contains_key(&Key::Resource(resource.clone()))
        {
            self.omitted = self.omitted.saturating_sub(1);
            self.push_action(resource, &"change");
        }
    }

    fn admit(&mut self) -> bool {
        self.omitted += usize::from(self.bytes >= DESCRIPTIONS_BYTES_MAX);
        self.omitted == 0
    }

    fn push_action(&mut self, resource: Resource, action: &dyn Display) {
        let resources: Vec<Resource> = self.group.iter().chain([&resource]).cloned().collect();
        let names: Vec<String> = resources
            .iter()
            .map(|it| format!("{} {:?}", it.kind.replace("Id", " id").to_lowercase(), it.name))
            .collect();
        self.push(Key::Resource(resource), resources, format!("{}: {action}", names.join(" ")));
    }

    fn push(&mut self, key: Key, resources: Vec<Resource>, text: String) {
        self.bytes += CHANGE_BYTES + text.len();
        self.results.entry(key.clone()).or_default();
        self.list.push(Change { key, resources, text });
    }

    /// The topic that a message names, or else the one with its id.
    fn topic(&self, name: &str, id: Uuid) -> Resource {
        if !name.is_empty() || id.is_zero() {
            return topic(name);
        }
        let known = self.image.as_ref().and_then(|image| image.topic_by_id(&id));
        known.map_or_else(|| topic(&id.to_string()), |known| topic(&known.name))
    }

    pub(super) fn read_results(&mut self, response: &dyn Any) {
        if let Some(read) = self.read_results {
            read(response, self);
        }
    }

    /// Adds the error codes of a resource or of its partitions.
    fn result(&mut self, resource: Resource, codes: impl IntoIterator<Item = i16>) {
        self.add_results(resource, &mut codes.into_iter());
    }

    fn add_results(&mut self, resource: Resource, codes: &mut dyn Iterator<Item = i16>) {
        let (key, mut names) = (Key::Resource(resource.clone()), BTreeSet::new());
        names.extend(codes.map(result_name));
        if names.contains(OK) {
            self.add_by_name(resource);
        }
        if let Some(results) = self.results.get_mut(&key) {
            results.append(&mut names);
        }
    }

    fn results_in_order(&mut self, codes: impl Iterator<Item = i16>) {
        self.results
            .extend(codes.enumerate().map(|(at, code)| (Key::Position(at), [result_name(code)].into())));
    }

    pub(super) fn overall_result(&mut self, code: i16) {
        self.overall.insert(result_name(code));
    }

    /// Each change with its distinct results, separated by commas. An error of the whole request applies to all changes.
    pub(super) fn into_results(self) -> impl Iterator<Item = (Change, String)> {
        let Self { list, results, overall, omitted, .. } = self;
        let rest = (omitted > 0).then(|| {
            let text = format!("{omitted} more resources");
            (Change { key: Key::Position(0), resources: Vec::new(), text }, UNKNOWN.to_owned())
        });
        let with_result = move |change: Change| {
            let own =
                results.get(&change.key).filter(|own| !own.is_empty() && overall.iter().all(|it| *it == OK));
            let names: Vec<&str> = own.unwrap_or(&overall).iter().copied().collect();
            let result = if names.is_empty() { UNKNOWN.to_owned() } else { names.join(", ") };
            (change, result)
        };
        list.into_iter().map(with_result).chain(rest)
    }
}

fn result_name(code: i16) -> &'static str {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => OK,
        // There was no response in time, but the change may have been made nevertheless.
        Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) | None => UNKNOWN,
        Some(code) => code.name(),
    }
}

fn topic(name: &str) -> Resource {
    Resource::of(ResourceType::Topic, name)
}

fn group(id: &str) -> Resource {
    Resource::of(ResourceType::Group, id)
}

/// As many items as fit into a log line, followed by the number of the others.
fn list(mut items: impl ExactSizeIterator<Item = impl Display>) -> String {
    let mut text = String::new();
    while text.len() < AUDIT_TEXT_BYTES_MAX / 2
        && let Some(item) = items.next()
    {
        let separator = if text.is_empty() { "" } else { ", " };
        write!(text, "{separator}{item}").expect("a string accepts all text");
    }
    if items.len() > 0 { format!("{text} and {} more", items.len()) } else { text }
}
