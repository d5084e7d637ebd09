//! UnregisterBroker: removes a broker that will not come back.

use ottla_cluster::image::MetadataRecord;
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
    pub fn unregister_broker(
        &mut self,
        request: &UnregisterBrokerRequest,
        soft_state: &mut SoftState,
    ) -> Outcome<UnregisterBrokerResponse> {
        let id = BrokerId(request.broker_id);
        let Some(broker) = self.image.broker(id).cloned() else {
            let response = UnregisterBrokerResponse {
                error_code: ErrorCode::BrokerIdNotRegistered.code(),
                error_message: Some(Str::from(format!("Broker ID {id} is not currently registered"))),
                ..UnregisterBrokerResponse::default()
            };
            return Outcome { records: Vec::new(), response };
        };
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
