//! Error responses: of every served API and version, to the requests of real clients, and in the shapes that differ from the rule.

use crate::codec::filler::fill;
use crate::codec::recordings::{Exchange, RECORDINGS, exchanges};
use bytes::Bytes;
use ottla_protocol::error_response::{self, Failable, Nameable, Request};
use ottla_protocol::generated::alter_replica_log_dirs::*;
use ottla_protocol::generated::alter_user_scram_credentials::*;
use ottla_protocol::generated::api_versions::*;
use ottla_protocol::generated::create_acls::*;
use ottla_protocol::generated::fetch::*;
use ottla_protocol::generated::find_coordinator::*;
use ottla_protocol::generated::init_producer_id::*;
use ottla_protocol::generated::metadata::*;
use ottla_protocol::generated::offset_fetch::*;
use ottla_protocol::generated::offset_for_leader_epoch::*;
use ottla_protocol::generated::produce::*;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::schema::{self, Kind};
use ottla_protocol::wire::{Message, Reader, Records, Str, Subject};

const CODE: ErrorCode = ErrorCode::NotEnoughReplicas;

/// Kafka's error responses of these have no topics either.
const TOPICS_ARE_RESULTS: [ApiKey; 5] = [
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::DescribeAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeLogDirs,
    ApiKey::ListPartitionReassignments,
];

/// Answers a request, and reads the response.
fn check(api: ApiKey, version: i16, request: &Request) {
    let what = format!("{api:?} {version}");
    let schema = schema::of_api(Kind::Response, api.code()).unwrap();
    let response = request.error_response(CODE, "why").unwrap();
    (schema.decode)(response.clone(), version).unwrap_or_else(|error| panic!("{what}: {error}"));
    let other = request.error_response(ErrorCode::InvalidRequest, "why").unwrap();
    assert_eq!(response != other, request.can_fail(), "{what}: whether the code is sent");
}

#[test]
fn every_served_api_fails_in_every_version() {
    let mut versions = 0;
    for api in ApiKey::ALL.iter().copied().filter(|api| error_response::exists(*api)) {
        let (min, max) = api.served_versions().unwrap();
        let schema = schema::of_api(Kind::Request, api.code()).unwrap();
        for version in min..=max {
            // Each array has that many entries.
            for count in [0, 1, 2] {
                let body = Bytes::from(fill(schema, version, &[count; 20_000]));
                let request = Request::read(api, version, Reader::new(body)).unwrap();
                assert!(request.can_fail() || count == 0, "{api:?} {version} has no error");
                check(api, version, &request);
            }
            versions += 1;
        }
    }
    println!("{versions} APIs and versions");
    assert!(versions > 250, "only {versions} versions");
}

#[test]
fn requests_of_real_clients_get_the_names_that_kafka_repeats() {
    let has = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
    let mut repeated = 0;
    for (name, _) in RECORDINGS {
        for Exchange { api, version, request: body, response: kafkas } in exchanges(name) {
            if !api.served_versions().is_some_and(|(min, max)| (min..=max).contains(&version)) {
                continue;
            }
            let request = Request::read(api, version, Reader::new(body)).unwrap();
            check(api, version, &request);
            if TOPICS_ARE_RESULTS.contains(&api) {
                continue;
            }
            let (named, ours) = (request.named(), request.error_response(CODE, "").unwrap());
            let names = named.topics.iter().chain(&named.groups).chain(&named.transactional_ids);
            for part in names.map(Str::as_bytes).chain(named.topic_ids.iter().map(|id| &id.0[..])) {
                // A short name is also found by chance, and JoinGroup's member ids begin with the client's.
                if part.len() > 3
                    && api != ApiKey::JoinGroup
                    && has(kafkas.as_deref().unwrap_or_default(), part)
                {
                    assert!(has(&ours, part), "{name}: {api:?} {version} lacks {}", part.escape_ascii());
                    repeated += 1;
                }
            }
        }
    }
    assert!(repeated > 100, "only {repeated} names were compared");
}

fn read<T: Failable>(request: &T, version: i16) -> Request {
    let api = ApiKey::from_i16(T::KEY.unwrap()).unwrap();
    Request::read(api, version, Reader::new(request.encode(version).unwrap())).unwrap()
}

fn answer<T: Failable>(request: &T, version: i16, code: ErrorCode) -> T::Response {
    Message::decode(read(request, version).error_response(code, "why").unwrap(), version).unwrap()
}

/// Where the response has errors, as `group/topic/partition`.
fn places<T: Failable>(request: &T, version: i16, code: ErrorCode) -> Vec<String> {
    let mut places = Vec::new();
    answer(request, version, code).errors(Subject::default(), &mut |error| {
        assert_eq!(error.code, code.code());
        let Subject { group_id, topic, partition, .. } = error.subject;
        places.push(format!(
            "{group_id}/{topic}/{}",
            partition.map(|index| index.to_string()).unwrap_or_default()
        ));
    });
    places
}

#[test]
fn a_produced_partition_has_no_offset_and_acks_0_no_response() {
    let partition_data = vec![PartitionProduceData { index: 3, ..Default::default() }];
    let topic =
        TopicProduceData { name: "a".into(), topic_id: Uuid([7; 16]), partition_data, ..Default::default() };
    let mut request = ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() };
    assert_eq!(places(&request, 12, CODE), ["/a/3"]);
    let response = answer(&request, 13, CODE);
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(response.responses[0].topic_id, Uuid([7; 16]));
    assert_eq!((partition.base_offset, partition.error_message.as_deref()), (-1, Some("why")));
    assert_eq!(read(&request, 12).named().topics, ["a"]);
    assert_eq!(read(&request, 13).named().topic_ids, [Uuid([7; 16])]);
    assert!(read(&request, 13).named().topics.is_empty() && read(&request, 13).has_response());
    request.acks = 0;
    assert!(!read(&request, 13).has_response());
}

#[test]
fn a_fetch_fails_as_a_whole_only_for_its_session_or_without_partitions() {
    let partitions = vec![FetchPartition { partition: 2, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "a".into(), partitions, ..Default::default() }];
    let full = FetchRequest { topics, ..Default::default() };
    assert_eq!(places(&full, 12, ErrorCode::OffsetOutOfRange), ["/a/2"]);
    assert_eq!(places(&full, 12, ErrorCode::FetchSessionIdNotFound), ["//", "/a/2"]);
    assert_eq!(places(&full, 6, ErrorCode::FetchSessionIdNotFound), ["/a/2"]);
    let partition = &answer(&full, 12, CODE).responses[0].partitions[0];
    assert_eq!((partition.high_watermark, &partition.records), (-1, &Records::Bytes(Bytes::new())));

    let forgotten_topics_data = vec![ForgottenTopic { topic: "b".into(), ..Default::default() }];
    let next = FetchRequest { session_id: 5, session_epoch: 1, forgotten_topics_data, ..Default::default() };
    assert_eq!(places(&next, 12, CODE), ["//"]);
    assert_eq!(answer(&next, 12, CODE).session_id, 0);
    assert!(read(&next, 12).is_incremental_fetch() && !read(&full, 12).is_incremental_fetch());
    assert!(read(&next, 12).named().topics.is_empty());
}

#[test]
fn metadata_of_all_topics_can_fail_only_from_version_13() {
    let all = MetadataRequest::default();
    assert!(!read(&all, 12).can_fail());
    assert_eq!(places(&all, 13, CODE), ["//"]);
    let by_id = MetadataRequestTopic { topic_id: Uuid([7; 16]), ..Default::default() };
    let one = MetadataRequest { topics: Some(vec![by_id]), ..all };
    assert_eq!(answer(&one, 11, CODE).topics[0].name.as_deref(), Some(""));
    assert_eq!(answer(&one, 12, CODE).topics[0].name, None);
    assert_eq!(answer(&one, 13, CODE).error_code, 0);
    assert_ne!(answer(&one, 13, ErrorCode::RebootstrapRequired).error_code, 0);
}

#[test]
fn offset_fetch_fails_in_both_shapes() {
    let topic =
        OffsetFetchRequestTopic { name: "a".into(), partition_indexes: vec![1], ..Default::default() };
    let old = OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
    assert_eq!(places(&old, 1, ErrorCode::NotCoordinator), ["/a/1"]);
    assert_eq!(places(&old, 7, ErrorCode::NotCoordinator), ["/a/1", "//"]);
    assert_eq!(places(&old, 7, ErrorCode::UnstableOffsetCommit), ["/a/1"]);
    assert_eq!(answer(&old, 7, CODE).topics[0].partitions[0].committed_offset, -1);

    let topic =
        OffsetFetchRequestTopics { name: "a".into(), partition_indexes: vec![1], ..Default::default() };
    let group =
        |id: &str, topics| OffsetFetchRequestGroup { group_id: id.into(), topics, ..Default::default() };
    let new = OffsetFetchRequest {
        groups: vec![group("g", Some(vec![topic])), group("h", None)],
        ..Default::default()
    };
    assert_eq!(places(&new, 9, ErrorCode::NotCoordinator), ["g/a/1", "g//", "h//"]);
    assert_eq!(places(&new, 9, ErrorCode::UnstableOffsetCommit), ["g/a/1", "h//"]);
    assert_eq!(read(&new, 9).named().groups, ["g", "h"]);
}

#[test]
fn find_coordinator_names_no_broker_in_both_shapes() {
    let old = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    let response = answer(&old, 3, CODE);
    assert_eq!((response.error_code, response.node_id, response.port), (CODE.code(), -1, -1));
    assert_eq!(read(&old, 3).named().groups, ["g"]);

    let new = FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec!["s".into(), "t".into()],
        ..Default::default()
    };
    let response = answer(&new, 4, CODE);
    let found: Vec<_> =
        response.coordinators.iter().map(|c| (c.key.as_str(), c.error_code, c.node_id)).collect();
    assert_eq!(found, [("s", CODE.code(), -1), ("t", CODE.code(), -1)]);
    assert_eq!(read(&new, 4).named().transactional_ids, ["s", "t"]);
    assert_eq!(
        error_response::nameable(ApiKey::FindCoordinator),
        Nameable { topic: false, group: true, transactional_id: true }
    );
}

#[test]
fn an_unsupported_version_of_api_versions_is_answered_in_version_0() {
    let request = ApiVersionsRequest::default();
    assert_eq!(places(&request, 3, CODE), ["//"]);
    let bytes = read(&request, 3).error_response(ErrorCode::UnsupportedVersion, "").unwrap();
    assert_eq!(
        ApiVersionsResponse::decode(bytes, 0).unwrap().api_keys[0].api_key,
        ApiKey::ApiVersions.code()
    );
}

#[test]
fn results_do_not_repeat_the_requests_values_of_the_same_name() {
    let request = InitProducerIdRequest { producer_id: 9, producer_epoch: 4, ..Default::default() };
    let response = answer(&request, 5, CODE);
    assert_eq!((response.producer_id, response.producer_epoch), (-1, -1));

    let partitions = vec![OffsetForLeaderPartition { partition: 1, leader_epoch: 4, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "a".into(), partitions, ..Default::default() }];
    let response = answer(&OffsetForLeaderEpochRequest { topics, ..Default::default() }, 4, CODE);
    assert_eq!(
        (response.topics[0].partitions[0].partition, response.topics[0].partitions[0].leader_epoch),
        (1, -1)
    );
}

#[test]
fn entries_match_by_position_across_levels_and_from_two_arrays() {
    let creation =
        |resource_type| AclCreation { resource_type, resource_name: "x".into(), ..Default::default() };
    let acls =
        CreateAclsRequest { creations: vec![creation(2), creation(4), creation(3)], ..Default::default() };
    assert_eq!(places(&acls, 3, CODE).len(), 3);
    let named = read(&acls, 3).named();
    assert_eq!((named.topics.len(), named.groups.len(), named.transactional_ids.len()), (1, 1, 0));

    let dir = |name: &str| AlterReplicaLogDir {
        topics: vec![AlterReplicaLogDirTopic {
            name: name.into(),
            partitions: vec![4],
            ..Default::default()
        }],
        ..Default::default()
    };
    let dirs = AlterReplicaLogDirsRequest { dirs: vec![dir("a"), dir("b")], ..Default::default() };
    assert_eq!(places(&dirs, 2, CODE), ["/a/4", "/b/4"]);

    let users = AlterUserScramCredentialsRequest {
        deletions: ["b", "a"]
            .map(|name| ScramCredentialDeletion { name: name.into(), ..Default::default() })
            .into(),
        upsertions: ["b", "c"]
            .map(|name| ScramCredentialUpsertion { name: name.into(), ..Default::default() })
            .into(),
        ..Default::default()
    };
    let response = answer(&users, 0, CODE);
    assert_eq!(
        response.results.iter().map(|result| result.user.as_str()).collect::<Vec<_>>(),
        ["a", "b", "c"]
    );
    assert!(response.changed_nothing);
}
