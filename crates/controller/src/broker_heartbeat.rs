//! BrokerHeartbeat: a broker reports that it is alive, how far it has read the metadata, and which state it wants.

use ottla_cluster::image::{BrokerImage, MetadataRecord};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::generated::records::BrokerRegistrationChangeRecord;
use ottla_protocol::ids::BrokerId;

use super::soft_state::SoftState;
use super::{Context, Controller, Outcome};

/// The state of a broker after its heartbeat (KIP-631).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ControlState {
    Fenced,
    Unfenced,
    /// It leads as little as possible and continues to serve until the others know.
    ControlledShutdown,
    /// It may stop now.
    ShutdownNow,
}

/// Value of `Fenced` and `InControlledShutdown` in a change record that sets the state.
const YES: i8 = 1;
/// Value that clears the state.
const NO: i8 = -1;

impl Controller<'_> {
    /// A fenced broker is unfenced as soon as it has read its own registration. A broker is fenced when it requests that, when it has
    /// no log directory left, or while it gets no metadata. One that wants to stop hands over its leaderships
    /// first, and may stop when it leads nothing and every other broker has read that in the metadata.
    pub fn broker_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        soft_state: &mut SoftState,
        now_ms: i64,
        context: &Context<'_>,
    ) -> Outcome<BrokerHeartbeatResponse> {
        let id = BrokerId(request.broker_id);
        let broker = match self.broker_of_epoch(id, request.broker_epoch) {
            Ok(broker) => broker,
            Err(error) => {
                let error_code = error.code();
                let response = BrokerHeartbeatResponse { error_code, ..BrokerHeartbeatResponse::default() };
                return Outcome { records: Vec::new(), response };
            }
        };
        soft_state.reactions.handle_heartbeat(&self.image, request, now_ms);
        soft_state.touch(id, broker.epoch, request.current_metadata_offset, now_ms);
        let mut records = self.directories_offline(&broker, &request.offline_log_dirs);
        if let Some(cordoned) = &request.cordoned_log_dirs {
            records.extend(self.directories_cordoned(id, cordoned));
        }
        let is_stale = soft_state.judge_metadata(request, broker.fenced, context.index - 1, now_ms);
        if broker.in_controlled_shutdown {
            soft_state.handle_handing_over(id, self.leads_any(id), context.index - 1);
        }
        let next = self.next_state(&broker, request, is_stale, soft_state, now_ms);
        match next {
            ControlState::Fenced | ControlState::ShutdownNow if !broker.fenced => {
                records.extend(self.fence(&broker))
            }
            ControlState::Unfenced if broker.fenced => {
                soft_state.raise_soon(now_ms);
                records.extend(self.unfence(&broker));
            }
            ControlState::ControlledShutdown if !broker.in_controlled_shutdown => {
                soft_state.handle_moved_away(id, context.index);
                records.extend(self.begin_controlled_shutdown(&broker));
                soft_state.handle_handing_over(id, self.leads_any(id), context.index);
            }
            ControlState::Fenced
            | ControlState::ShutdownNow
            | ControlState::Unfenced
            | ControlState::ControlledShutdown => {}
        }
        if next == ControlState::Unfenced {
            records.extend(self.record_directory_epochs(&broker, &request.current_log_dirs));
        }
        let response = BrokerHeartbeatResponse {
            is_caught_up: request.current_metadata_offset >= broker.epoch && !is_stale,
            is_fenced: matches!(next, ControlState::Fenced | ControlState::ShutdownNow),
            should_shut_down: next == ControlState::ShutdownNow,
            peer_times_ms: soft_state.exchange_times(&self.image, id, request.time_ms, now_ms),
            confirmed_time_ms: soft_state.exchange_confirmed_time(
                &self.image,
                id,
                request.confirmed_time_ms,
                now_ms,
            ),
            ..BrokerHeartbeatResponse::default()
        };
        Outcome { records, response }
    }

    fn next_state(
        &self,
        broker: &BrokerImage,
        request: &BrokerHeartbeatRequest,
        is_stale: bool,
        soft_state: &SoftState,
        now_ms: i64,
    ) -> ControlState {
        let (shut_down, caught_up) =
            (request.want_shut_down, request.current_metadata_offset >= broker.epoch);
        let dirs = &broker.log_dirs;
        let none_left = !dirs.is_empty() && dirs.iter().all(|dir| request.offline_log_dirs.contains(dir));
        let fence = request.want_fence || none_left || is_stale;
        match (broker.fenced, shut_down, fence) {
            (true, true, _) | (false, true, true) => ControlState::ShutdownNow,
            (true, false, false) if caught_up => ControlState::Unfenced,
            (true | false, false, true) | (true, false, false) => ControlState::Fenced,
            (false, true, false) => self.controlled_shutdown(broker, soft_state, now_ms),
            // A controlled shutdown cannot be cancelled.
            (false, false, false) if broker.in_controlled_shutdown => {
                self.controlled_shutdown(broker, soft_state, now_ms)
            }
            (false, false, false) => ControlState::Unfenced,
        }
    }

    fn controlled_shutdown(&self, broker: &BrokerImage, soft_state: &SoftState, now_ms: i64) -> ControlState {
        let done = !self.leads_any(broker.id) && soft_state.is_move_known(&self.image, broker.id, now_ms);
        if done { ControlState::ShutdownNow } else { ControlState::ControlledShutdown }
    }

    /// The broker, if `epoch` is the epoch of its present registration.
    pub(super) fn broker_of_epoch(&self, id: BrokerId, epoch: i64) -> Result<BrokerImage, ErrorCode> {
        let broker = self.image.broker(id).ok_or(ErrorCode::BrokerIdNotRegistered)?;
        if broker.epoch != epoch {
            return Err(ErrorCode::StaleBrokerEpoch);
        }
        Ok(BrokerImage::clone(broker))
    }

    /// Fences a broker: it may lead no partition, and leaves every ISR of which it is not the last member.
    pub(super) fn fence(&mut self, broker: &BrokerImage) -> Vec<MetadataRecord> {
        let fenced = BrokerRegistrationChangeRecord { fenced: YES, ..registration_of(broker) };
        let mut records = vec![fenced.into()];
        self.apply_records(&records);
        records.extend(self.leave_isrs(broker.id));
        records
    }

    pub(super) fn unfence(&mut self, broker: &BrokerImage) -> Vec<MetadataRecord> {
        let unfenced = BrokerRegistrationChangeRecord { fenced: NO, ..registration_of(broker) };
        let mut records = vec![unfenced.into()];
        self.apply_records(&records);
        records.extend(self.elect_leaderless());
        records
    }

    fn begin_controlled_shutdown(&mut self, broker: &BrokerImage) -> Vec<MetadataRecord> {
        let stopping =
            BrokerRegistrationChangeRecord { in_controlled_shutdown: YES, ..registration_of(broker) };
        let mut records = vec![stopping.into()];
        self.apply_records(&records);
        records.extend(self.leave_isrs(broker.id));
        records
    }
}

/// A change record for that registration that changes nothing yet.
pub(super) fn registration_of(broker: &BrokerImage) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        ..BrokerRegistrationChangeRecord::default()
    }
}
