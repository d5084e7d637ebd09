//! UnregisterBroker: removes a broker that will not come back.

use ottla_cluster::image::{MetadataRecord, PartitionImage};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::UnregisterBrokerRecord;
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use super::soft_state::SoftState;
use super::{Controller, Outcome};

impl Controller<'_> {
    /// Removes the registration. The broker's replicas stay assigned to it, but leave every ISR of which they are not the last member. If
    /// the broker does come back, it is unknown whether it had stopped cleanly: topics that keep acknowledged records in memory only no
    /// longer wait for it.
    ///
    /// The request is refused while the broker is running and leads a partition that another replica would take over: without a
    /// registration it could not hand over, and the records that only it has would be lost.
    pub fn unregister_broker(
        &mut self,
        request: &UnregisterBrokerRequest,
        soft_state: &mut SoftState,
    ) -> Outcome<UnregisterBrokerResponse> {
        let id = BrokerId(request.broker_id);
        let Some(broker) = self.image.broker(id).cloned() else {
            return refused(
                ErrorCode::BrokerIdNotRegistered,
                format!("Broker ID {id} is not currently registered"),
            );
        };
        let needs_handover = |it: &PartitionImage| it.leader == id && it.isr.len() + it.eligible.len() > 1;
        if self.image.topics().any(|topic| topic.partitions.iter().any(|it| needs_handover(it))) {
            return refused(
                ErrorCode::InvalidRequest,
                format!("Broker {id} is running and leads partitions. Stop it first."),
            );
        }
        soft_state.forget(id);
        let record = UnregisterBrokerRecord {
            broker_id: id.0,
            broker_epoch: broker.epoch,
            ..UnregisterBrokerRecord::default()
        };
        let mut records: Vec<MetadataRecord> = vec![record.into()];
        self.apply_records(&records);
        records.extend(self.change_partitions(
            |partition| partition.isr.contains(&id) || partition.eligible.contains(&id),
            |change| {
                if change.is_in_memory(Some(&broker)) {
                    change.mark_suspect(id)
                } else {
                    change.leave_isr(id)
                }
            },
        ));
        if !broker.fenced {
            records.extend(self.end_degradation(id));
        }
        Outcome { records, response: UnregisterBrokerResponse::default() }
    }
}

fn refused(error: ErrorCode, why: String) -> Outcome<UnregisterBrokerResponse> {
    let (error_code, error_message) = (error.code(), Some(Str::from(why)));
    let response =
        UnregisterBrokerResponse { error_code, error_message, ..UnregisterBrokerResponse::default() };
    Outcome { records: Vec::new(), response }
}
