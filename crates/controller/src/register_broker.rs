//! BrokerRegistration: a broker registers when its process starts.

use std::sync::Arc;

use ottla_cluster::image::{BrokerImage, MetadataRecord};
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::generated::records::RegisterBrokerRecord;
use ottla_protocol::generated::records::metadata::{BrokerEndpoint, BrokerFeature};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use super::partition_change::PartitionChange;
use super::soft_state::SoftState;
use super::stale_directories::{inherited_epochs, may_be_stale, stale_directories};
use super::{Context, Controller, Outcome};

/// How far a broker has read the metadata is unknown when it registers.
const UNKNOWN_INDEX: i64 = -1;

impl Controller<'_> {
    /// Registers a starting broker, unfenced. It is alone with the coordinator in its process, so that no other broker could lead in its
    /// place, and no other process can have its id. Its epoch is the index of the log entry with its registration. A process that
    /// registers again gets the same epoch.
    ///
    /// `previous_broker_epoch` is the epoch of the broker's previous process if that stopped cleanly (KIP-966), else -1. With -1 the
    /// broker may have lost what it did not sync, or have damage to truncate. So it leaves every ISR with other members, and every
    /// partition that it still leads begins a new leader epoch, by which clients that have read more can detect the loss. In topics that
    /// keep acknowledged records in memory only, eligible replicas lead in its place.
    pub fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        context: &Context<'_>,
    ) -> Outcome<BrokerRegistrationResponse> {
        if let Some(error) = self.refuse_registration(request) {
            return refused(error);
        }
        let before = self.image.broker(BrokerId(request.broker_id)).cloned();
        if let Some(before) = before.as_ref().filter(|it| it.incarnation_id == request.incarnation_id) {
            return self.register_again(request, before);
        }
        let ended_in_order = has_ended_in_order(before.as_deref(), request);
        let record = RegisterBrokerRecord { fenced: false, ..registration(request, context.index) };
        self.begin_life(record, request, before.as_deref(), |change, id| {
            if ended_in_order {
                return;
            }
            if change.is_in_memory(before.as_deref()) {
                change.mark_suspect(id);
            } else if change.partition().isr != [id] {
                change.leave_isr(id);
            }
            if change.partition().leader == id {
                change.begin_epoch();
            }
        })
    }

    /// Registers a starting broker, fenced until a heartbeat says that it has read its registration. It is refused while another process
    /// with its id has a valid session. A process that registers again gets the same epoch.
    ///
    /// The broker's previous process has ended, so that the broker leaves every ISR of which it is not the last member. If that process
    /// did not stop cleanly, and the topic keeps acknowledged records in memory only, the broker is not eligible either, and as the last
    /// member of an ISR it leads only when no other replica is eligible.
    pub fn admit_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        soft_state: &mut SoftState,
        now_ms: i64,
        context: &Context<'_>,
    ) -> Outcome<BrokerRegistrationResponse> {
        if let Some(error) = self.refuse_registration(request) {
            return refused(error);
        }
        let id = BrokerId(request.broker_id);
        let before = self.image.broker(id).cloned();
        if let Some(before) = &before {
            if before.incarnation_id == request.incarnation_id {
                soft_state.touch(id, before.epoch, UNKNOWN_INDEX, now_ms);
                return self.register_again(request, before);
            }
            // A dead broker leaves the ISRs first, or it would be their last member.
            let is_early = !before.fenced && soft_state.has_other_dead_broker(&self.image, id, now_ms);
            if is_early || soft_state.is_alive(id, before.epoch, now_ms) {
                soft_state.note_successor(id);
                return refused(ErrorCode::DuplicateBrokerRegistration);
            }
        }
        soft_state.forget(id);
        soft_state.touch(id, context.index, UNKNOWN_INDEX, now_ms);
        let ended_in_order = has_ended_in_order(before.as_deref(), request);
        let record = RegisterBrokerRecord { fenced: true, ..registration(request, context.index) };
        self.begin_life(record, request, before.as_deref(), |change, id| {
            if change.is_in_memory(before.as_deref()) && !ended_in_order {
                change.mark_suspect(id);
            } else {
                change.leave_isr(id);
            }
        })
    }

    /// The same process registers again, because the response was lost or its listeners have changed. Failed directories stay removed,
    /// and replicas that are damaged or on full disks stay marked.
    fn register_again(
        &mut self,
        request: &BrokerRegistrationRequest,
        before: &Arc<BrokerImage>,
    ) -> Outcome<BrokerRegistrationResponse> {
        let record = RegisterBrokerRecord {
            fenced: before.fenced,
            in_controlled_shutdown: before.in_controlled_shutdown,
            log_dirs: before.log_dirs.clone(),
            directory_epochs: before.directory_epoch_records(),
            formerly_replicated_topics: before.formerly_replicated_topics.iter().copied().collect(),
            ..registration(request, before.epoch)
        };
        let mut records: Vec<MetadataRecord> = vec![record.into()];
        self.apply_records(&records);
        if self.image.broker(before.id) == Some(before) {
            records.clear();
        }
        let broker_epoch = before.epoch;
        let response = BrokerRegistrationResponse { broker_epoch, ..BrokerRegistrationResponse::default() };
        Outcome { records, response }
    }

    /// Applies a registration and its consequences for the broker's replicas. Those in a stale log directory may have lost records.
    fn begin_life(
        &mut self,
        mut record: RegisterBrokerRecord,
        request: &BrokerRegistrationRequest,
        before: Option<&BrokerImage>,
        edit: impl Fn(&mut PartitionChange<'_>, BrokerId),
    ) -> Outcome<BrokerRegistrationResponse> {
        let (id, broker_epoch) = (BrokerId(record.broker_id), record.broker_epoch);
        let mut stale = Vec::new();
        if let Some(before) = before {
            record.directory_epochs = inherited_epochs(before, &request.log_dirs);
            if !planted(Bug::StaleDirectoryTrusted) {
                stale = stale_directories(before, &request.directory_epochs);
            }
        }
        let mut records: Vec<MetadataRecord> = vec![record.into()];
        self.apply_records(&records);
        let broker = self.image.broker(id).cloned().expect("it was registered just now");
        let directories = before.map_or_else(Vec::new, |before| before.log_dirs.clone());
        let only = self.only_directory(id);
        records.extend(self.change_partitions(
            |partition| partition.replicas.contains(&id) && !planted(Bug::WipedReplicaElected),
            |change| {
                if may_be_stale(change.directory(id), &stale) {
                    // An eligible replica that crashes with records in memory is suspect too, but has more than an old copy.
                    let has_heir = change.partition().isr == [id] && !change.partition().eligible.is_empty();
                    if has_heir && change.is_in_memory(before) {
                        change.mark_lost(id);
                    } else {
                        change.mark_suspect(id);
                    }
                }
                Self::update_directory(change, &broker, &directories, only);
                // An operator may have repaired the log. Otherwise the new process reports it again.
                change.set_log_offline(id, false);
                edit(change, id);
            },
        ));
        if before.is_some_and(|before| !before.fenced) {
            records.extend(self.end_degradation(id));
        }
        let response = BrokerRegistrationResponse { broker_epoch, ..BrokerRegistrationResponse::default() };
        Outcome { records, response }
    }

    fn refuse_registration(&self, request: &BrokerRegistrationRequest) -> Option<ErrorCode> {
        if request.broker_id < 0 {
            return Some(ErrorCode::InvalidRequest);
        }
        if request.cluster_id != self.settings.cluster_id {
            return Some(ErrorCode::InconsistentClusterId);
        }
        // The broker must support the level of every finalized feature; otherwise it is too old or too new.
        let knows = |(name, level): (&str, i16)| {
            let known = request.features.iter().find(|feature| feature.name == name);
            known.is_some_and(|f| (f.min_supported_version..=f.max_supported_version).contains(&level))
        };
        (!self.image.features().all(knows)).then_some(ErrorCode::UnsupportedVersion)
    }
}

/// Whether the request says that the broker's last known process stopped cleanly (KIP-966).
fn has_ended_in_order(before: Option<&BrokerImage>, request: &BrokerRegistrationRequest) -> bool {
    before.is_some_and(|before| before.epoch == request.previous_broker_epoch)
}

fn refused(error: ErrorCode) -> Outcome<BrokerRegistrationResponse> {
    let error_code = error.code();
    let response = BrokerRegistrationResponse { error_code, ..BrokerRegistrationResponse::default() };
    Outcome { records: Vec::new(), response }
}

fn registration(request: &BrokerRegistrationRequest, epoch: i64) -> RegisterBrokerRecord {
    let end_points = request.listeners.iter().map(|listener| BrokerEndpoint {
        name: listener.name.detached(),
        host: listener.host.detached(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..BrokerEndpoint::default()
    });
    let features = request.features.iter().map(|feature| BrokerFeature {
        name: feature.name.detached(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..BrokerFeature::default()
    });
    RegisterBrokerRecord {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        broker_epoch: epoch,
        end_points: end_points.collect(),
        features: features.collect(),
        rack: request.rack.as_ref().map(Str::detached),
        log_dirs: request.log_dirs.clone(),
        ..RegisterBrokerRecord::default()
    }
}
