//! Guards for requests to the transaction coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
};
use ottla_protocol::generated::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};

use crate::api::guard::{Guarded, Verdict, code, refusal, take_out};
use crate::api::transactions::{add_partitions_to_txn, describe_transactions};

const ID: ResourceType = ResourceType::TransactionalId;
const TOPIC: ResourceType = ResourceType::Topic;
const GROUP: ResourceType = ResourceType::Group;

impl Guarded for AddPartitionsToTxnRequest {
    type Response = AddPartitionsToTxnResponse;

    /// For the versions of clients. One topic that is refused keeps all from being added.
    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<AddPartitionsToTxnResponse> {
        let topics = &self.v3_and_below_topics;
        if !access.may(ID, &self.v3_and_below_transactional_id) {
            return Verdict::Refused(add_partitions_to_txn::refused(topics, |_| Some(refusal(ID).0)));
        }
        let names = topics.iter().map(|topic| &topic.name);
        let denied: BTreeSet<_> = names.filter(|name| !access.may(TOPIC, name)).collect();
        if denied.is_empty() {
            return Verdict::Allowed;
        }
        Verdict::Refused(add_partitions_to_txn::refused(topics, |name| {
            denied.contains(name).then_some(refusal(TOPIC).0)
        }))
    }
}

impl Guarded for AddOffsetsToTxnRequest {
    type Response = AddOffsetsToTxnResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<AddOffsetsToTxnResponse> {
        let needed = [(ID, &self.transactional_id), (GROUP, &self.group_id)];
        match needed.into_iter().find(|(kind, name)| !access.may(*kind, name)) {
            Some((kind, _)) => {
                Verdict::Refused(AddOffsetsToTxnResponse { error_code: code(kind), ..Default::default() })
            }
            None => Verdict::Allowed,
        }
    }
}

impl Guarded for EndTxnRequest {
    type Response = EndTxnResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<EndTxnResponse> {
        if access.may(ID, &self.transactional_id) {
            return Verdict::Allowed;
        }
        Verdict::Refused(EndTxnResponse { error_code: code(ID), ..Default::default() })
    }
}

impl Guarded for DescribeTransactionsRequest {
    type Response = DescribeTransactionsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DescribeTransactionsResponse> {
        let refused = take_out(
            &mut self.transactional_ids,
            |id| access.may(ID, id),
            |id| describe_transactions::failed(id, refusal(ID).0),
        );
        let access = access.clone();
        Verdict::without(refused, !self.transactional_ids.is_empty(), |response: &mut Self::Response| {
            &mut response.transaction_states
        })
        .and(move |response| {
            for described in &mut response.transaction_states {
                described.topics.retain(|topic| access.sees(Operation::Describe, TOPIC, Some(&topic.topic)));
            }
        })
    }
}

impl Guarded for ListTransactionsRequest {
    type Response = ListTransactionsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ListTransactionsResponse> {
        let access = access.clone();
        Verdict::PartlyAllowed(Box::new(move |response| {
            let listed = &mut response.transaction_states;
            listed.retain(|entry| access.sees(Operation::Describe, ID, Some(&entry.transactional_id)));
        }))
    }
}
