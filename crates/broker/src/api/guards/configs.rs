//! Guards for requests about settings. Those of topics and groups need rights to these, all others need rights to the cluster.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_cluster::acl::ResourceType;
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_protocol::generated::alter_configs::{
    self, AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
};
use ottla_protocol::generated::incremental_alter_configs::{
    self, AlterConfigsResourceResponse as IncrementalResult, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use crate::api::guard::{Guarded, Verdict, code, take_out, text};

/// Codes of resource types.
const OF_TOPIC: i8 = 2;
const OF_GROUP: i8 = 32;

const fn kind_of(resource_type: i8) -> ResourceType {
    match resource_type {
        OF_TOPIC => ResourceType::Topic,
        OF_GROUP => ResourceType::Group,
        _ => ResourceType::Cluster,
    }
}

fn may(access: &Access, kind: ResourceType, name: &str) -> bool {
    match kind {
        ResourceType::Cluster => access.may_cluster(),
        kind => access.may(kind, name),
    }
}

impl Guarded for DescribeConfigsRequest {
    type Response = DescribeConfigsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DescribeConfigsResponse> {
        let may_pass =
            |asked: &DescribeConfigsResource| may(access, kind_of(asked.resource_type), &asked.resource_name);
        let refused = take_out(&mut self.resources, may_pass, |asked| DescribeConfigsResult {
            error_code: code(kind_of(asked.resource_type)),
            error_message: text(kind_of(asked.resource_type)),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            ..Default::default()
        });
        Verdict::without(refused, !self.resources.is_empty(), |response: &mut Self::Response| {
            &mut response.results
        })
    }
}

/// A shorter retention would erase the audit trail, so a permission on all topics is not enough to change its settings.
fn kind_to_alter(resource_type: i8, name: &str) -> ResourceType {
    if resource_type == OF_TOPIC && name == AUDIT_TOPIC {
        ResourceType::Cluster
    } else {
        kind_of(resource_type)
    }
}

impl Guarded for AlterConfigsRequest {
    type Response = AlterConfigsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<AlterConfigsResponse> {
        let may_pass = |asked: &alter_configs::AlterConfigsResource| {
            may(access, kind_to_alter(asked.resource_type, &asked.resource_name), &asked.resource_name)
        };
        let refused = take_out(&mut self.resources, may_pass, |asked| AlterConfigsResourceResponse {
            error_code: code(kind_to_alter(asked.resource_type, &asked.resource_name)),
            error_message: text(kind_to_alter(asked.resource_type, &asked.resource_name)),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            ..Default::default()
        });
        Verdict::without(refused, !self.resources.is_empty(), |response: &mut Self::Response| {
            &mut response.responses
        })
    }
}

impl Guarded for IncrementalAlterConfigsRequest {
    type Response = IncrementalAlterConfigsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<IncrementalAlterConfigsResponse> {
        let may_pass = |asked: &incremental_alter_configs::AlterConfigsResource| {
            may(access, kind_to_alter(asked.resource_type, &asked.resource_name), &asked.resource_name)
        };
        let refused = take_out(&mut self.resources, may_pass, |asked| IncrementalResult {
            error_code: code(kind_to_alter(asked.resource_type, &asked.resource_name)),
            error_message: text(kind_to_alter(asked.resource_type, &asked.resource_name)),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            ..Default::default()
        });
        Verdict::without(refused, !self.resources.is_empty(), |response: &mut Self::Response| {
            &mut response.responses
        })
    }
}
