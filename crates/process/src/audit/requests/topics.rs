//! Changes of topics and their records.

use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse};
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::generated::create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_protocol::generated::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_protocol::generated::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::settings::{SET, TOPIC, key_list};
use super::{Auditable, Changes, list, topic};

impl Auditable for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn describe(&self, changes: &mut Changes) {
        for asked in self.topics.iter().filter(|_| !self.validate_only) {
            let mut action = match (asked.assignments.len(), asked.num_partitions) {
                (0, -1) => "create".to_owned(),
                (0, count) => format!("create, partitions: {count}"),
                (count, _) => format!("create, partitions: {count}"),
            };
            if !asked.configs.is_empty() {
                action = format!(
                    "{action}, settings: {}",
                    key_list(TOPIC, asked.configs.iter().map(|it| (&it.name, SET, it.value.as_deref())))
                );
            }
            changes.add(topic(&asked.name), action);
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.topics {
            changes.result(topic(&result.name), [result.error_code]);
        }
    }
}

impl Auditable for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;

    fn describe(&self, changes: &mut Changes) {
        for asked in &self.topics {
            changes.add(changes.topic(asked.name.as_deref().unwrap_or_default(), asked.topic_id), "delete");
        }
        self.topic_names.iter().for_each(|name| changes.add(topic(name), "delete"));
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.responses {
            changes.result(
                changes.topic(result.name.as_deref().unwrap_or_default(), result.topic_id),
                [result.error_code],
            );
        }
    }
}

impl Auditable for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn describe(&self, changes: &mut Changes) {
        for asked in self.topics.iter().filter(|_| !self.validate_only) {
            changes.add(
                topic(&asked.name),
                format_args!("increase the number of partitions to {}", asked.count),
            );
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.results {
            changes.result(topic(&result.name), [result.error_code]);
        }
    }
}

impl Auditable for DeleteRecordsRequest {
    type Response = DeleteRecordsResponse;

    fn describe(&self, changes: &mut Changes) {
        for asked in self.topics.iter().filter(|it| !it.partitions.is_empty()) {
            let offsets = asked.partitions.iter().map(|it| match it.offset {
                -1 => format!("{}=end", it.partition_index),
                offset => format!("{}={offset}", it.partition_index),
            });
            changes
                .add(topic(&asked.name), format_args!("delete the records before offsets {}", list(offsets)));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        // Like a timeout, these errors can occur after the records were deleted.
        let uncertain = [ErrorCode::NotLeaderOrFollower, ErrorCode::KafkaStorageError].map(ErrorCode::code);
        let outcome = |code| if uncertain.contains(&code) { ErrorCode::RequestTimedOut.code() } else { code };
        for result in &response.topics {
            changes.result(topic(&result.name), result.partitions.iter().map(|it| outcome(it.error_code)));
        }
    }
}

impl Auditable for WriteTxnMarkersRequest {
    type Response = WriteTxnMarkersResponse;

    fn describe(&self, changes: &mut Changes) {
        for marker in &self.markers {
            let (verb, producer) =
                (if marker.transaction_result { "commit" } else { "abort" }, marker.producer_id);
            for asked in &marker.topics {
                let partitions = list(asked.partition_indexes.iter());
                changes.add(
                    topic(&asked.name),
                    format_args!("{verb} the transaction of producer {producer} in partitions {partitions}"),
                );
            }
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in response.markers.iter().flat_map(|marker| &marker.topics) {
            changes.result(topic(&result.name), result.partitions.iter().map(|it| it.error_code));
        }
    }
}

impl Auditable for AlterCopiesRequest {
    type Response = AlterCopiesResponse;

    fn describe(&self, changes: &mut Changes) {
        let action = match CopyAction::from_code(self.action) {
            Some(CopyAction::Claim) => "close for a copy",
            Some(CopyAction::Open) => "end the copy and open for writes",
            Some(CopyAction::Release) => "release from a copy",
            Some(CopyAction::Seal) => "seal",
            Some(CopyAction::Reclaim) => "convert into a copy",
            Some(CopyAction::Replace) => "replace with an empty copy",
            Some(CopyAction::Configure) => "change the settings or partitions of the copy",
            Some(CopyAction::Discard) => "delete the copy",
            // These only read or report the progress of a copy.
            Some(
                CopyAction::Describe
                | CopyAction::Note
                | CopyAction::Round
                | CopyAction::Report
                | CopyAction::Heartbeat,
            )
            | None => return,
        };
        self.topics.iter().for_each(|asked| changes.add(changes.topic("", asked.topic_id), action));
    }
}

impl Auditable for AppendBatchesRequest {
    type Response = AppendBatchesResponse;

    fn describe(&self, changes: &mut Changes) {
        let Self { partition_index, from_offset, log_start_offset, .. } = self;
        let action = format!(
            "copy into partition {partition_index} from offset {from_offset}, log start {log_start_offset}"
        );
        changes.add(changes.topic("", self.topic_id), action);
    }
}
