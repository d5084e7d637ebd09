//! The requests with which another log is copied into a topic.

use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse, WantedCopy};
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::generated::commit_copied_offsets::{
    CommitCopiedOffsetsRequest, CommitCopiedOffsetsResponse, CopiedOffset, CopiedOffsetsTopic,
};
use ottla_protocol::wire::Records;

use super::*;

pub(super) fn copies(fixture: &mut Fixture) {
    const CLAIM: i8 = 1;
    let topic_id = fixture.connection.create_topic("copied", 1, &[]).id;
    fixture.each(
        |_| {
            let wanted = WantedCopy { topic_id, origin: "elsewhere".into(), ..Default::default() };
            AlterCopiesRequest { action: CLAIM, topics: vec![wanted], ..Default::default() }
        },
        |version, reply: AlterCopiesResponse| {
            assert_eq!(reply.error_message, None, "{version}");
            assert_eq!((reply.topics[0].copy_epoch, reply.topics[0].closed), (1, true), "{version}");
        },
    );
    fixture.each(
        |_| {
            let mut batch = Batch::of(&[b"copied"], T0).encode();
            batch[..8].copy_from_slice(&40_i64.to_be_bytes());
            AppendBatchesRequest {
                topic_id,
                copy_epoch: 1,
                timeout_ms: 20_000,
                log_start_offset: 40,
                records: Records::Bytes(batch.into()),
                ..Default::default()
            }
        },
        |version, reply: AppendBatchesResponse| {
            assert_eq!(reply.error_message, None, "{version}");
            assert_eq!((reply.log_start_offset, reply.log_end_offset), (40, 41), "{version}");
        },
    );
    fixture.each(
        |_| {
            let partitions = vec![CopiedOffset { committed_offset: 41, ..Default::default() }];
            let topics = vec![CopiedOffsetsTopic { name: "copied".into(), partitions, ..Default::default() }];
            CommitCopiedOffsetsRequest { group_id: "copied".into(), topics, ..Default::default() }
        },
        |version, reply: CommitCopiedOffsetsResponse| {
            assert_eq!(reply.topics[0].partitions[0].error_code, 0, "{version}");
        },
    );
}
