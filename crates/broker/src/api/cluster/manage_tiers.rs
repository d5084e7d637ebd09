//! ManageTiers, an API of Ottla's own: describes and claims the bucket of tiered storage, and checks and repairs a partition's files there.

use ottla_broker_records::api::request::Context;
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::tiering::Remote;
use ottla_broker_replicas::partitions::tiering::operations::TierOperation;
use ottla_drivers::tiering::{Flaw, Inspection, Report};
use ottla_protocol::field_values::tier_operation::{CHECK, CLAIM, DESCRIBE, REPAIR};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::manage_tiers::{FoundTierFlaw, ManageTiersRequest, ManageTiersResponse};
use ottla_protocol::text::counted_as;
use ottla_protocol::wire::Str;

/// Further flaws of a partition are only counted.
const FLAWS_MAX: usize = 1000;

pub(crate) async fn handle(context: Context, request: ManageTiersRequest) -> ManageTiersResponse {
    manage(&context.state.partitions, &request).await.unwrap_or_else(|(code, why)| ManageTiersResponse {
        error_code: code.code(),
        error_message: Some(why.into()),
        ..Default::default()
    })
}

async fn manage(
    partitions: &Partitions,
    request: &ManageTiersRequest,
) -> Result<ManageTiersResponse, (ErrorCode, String)> {
    let off =
        "tiered storage is off: set remote.log.storage.system.enable and ottla.remote.storage on all brokers";
    let remote = partitions.remote.as_ref().ok_or((ErrorCode::PolicyViolation, off.to_owned()))?;
    let operation = match request.operation {
        DESCRIBE => return Ok(describe(partitions, remote)),
        CLAIM => TierOperation::Claim,
        CHECK | REPAIR => {
            let (image, index) = (partitions.image(), request.partition_index);
            let found =
                image.topic_by_name(&request.topic).and_then(|topic| topic.tier(index).map(|_| topic.id));
            let topic_id =
                found.ok_or((ErrorCode::InvalidRequest, "there is no such tiered partition".to_owned()))?;
            let inspection =
                Inspection { reads_records: request.read_records, repairs: request.operation == REPAIR };
            TierOperation::Inspect((topic_id, index), inspection)
        }
        other => return Err((ErrorCode::InvalidRequest, format!("{other} is no operation of ManageTiers"))),
    };
    Ok(match remote.operations.ask(operation).await.transpose()? {
        None => ManageTiersResponse { pending: true, ..Default::default() },
        Some(_) if operation == TierOperation::Claim => describe(partitions, remote),
        Some(report) => reported(report),
    })
}

fn describe(partitions: &Partitions, remote: &Remote) -> ManageTiersResponse {
    let (image, problem) = (partitions.image(), remote.ownership_problem());
    ManageTiersResponse {
        location: remote.store.place().to_string().into(),
        read_only: problem.is_some() && !remote.store.permit().may_write,
        problem: problem.map(Str::from),
        claims: image.bucket_owner().claims,
        topics: image.tiered_topics().map(|topic| (&*topic.name).into()).collect(),
        retired_topics: image.retired_tier_count().try_into().unwrap_or(i32::MAX),
        ..Default::default()
    }
}

fn reported(Report { objects, bytes, other_files, mut flaws }: Report) -> ManageTiersResponse {
    let further = flaws.split_off(flaws.len().min(FLAWS_MAX));
    for is_repairable in [true, false] {
        let count = further.iter().filter(|flaw| flaw.is_repairable == is_repairable).count();
        flaws.extend((count > 0).then(|| Flaw {
            text: format!("{} missing or damaged", counted_as(count, "more file is", "more files are")),
            is_repairable,
            offset: None,
        }));
    }
    let found = |flaw: Flaw| FoundTierFlaw {
        text: flaw.text.into(),
        repairable: flaw.is_repairable,
        ..Default::default()
    };
    ManageTiersResponse {
        objects: objects.try_into().unwrap_or(i64::MAX),
        bytes: bytes.cast_signed(),
        other_files: other_files.try_into().unwrap_or(i64::MAX),
        flaws: flaws.into_iter().map(found).collect(),
        ..Default::default()
    }
}
