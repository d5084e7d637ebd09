//! Reads what a cluster has besides records and positions, and notes what cannot be copied.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use ottla_admin::hidden_topics;
use ottla_admin::internal_topics::is_internal_name;
use ottla_client_sdk::internals::{CollectMap as _, avoid_cluster_denials};
use ottla_client_sdk::{
    self as sdk, AclFilter, Admin, Client, ConfigEntry, ErrorCode, Operation, QuotaEntity, Resource,
};
use tokio::time::timeout;

use super::access::review::security::settings_of;
use super::offsets::positions::OFFSETS_TOPIC;
use super::standby::upstream;
use super::{access, durability, settings};
use crate::decisions::Origins;
use crate::error::Error;
use crate::model::{Catalog, Security, SourceFacts, Topic};
use crate::options::{ABSENT_NAME, Selection};
use crate::report::{Lack, Note};

/// Kafka has delegation tokens only with one of these.
const TOKEN_KEYS: [&str; 2] = ["delegation.token.secret.key", "delegation.token.master.key"];
/// The subject of the note that the ACLs could not be read. Backups store it, so it must not change.
pub(crate) const UNREAD_ACLS: &str = "ACLs";
/// Requests about single topics or groups that are sent at a time.
pub(super) const REQUESTS_MAX: usize = 16;
/// An error names at most this many topics.
const NAMES_MAX: usize = 10;
/// How long to wait for the settings of another broker once one has responded.
const BROKER_WAIT_MAX: Duration = Duration::from_secs(3);
const BROKER_SETTINGS_ADVICE: &str = "set those that you need on the target with `ottla config set broker all KEY=VALUE`; topics keep their \
    retention and cleanup without that";

/// Fails if a selected topic is visible but cannot be read: a copy without it, or without its retention, would lose records. A mirror
/// `is_lenient`, since it reports such topics one by one.
pub(super) async fn read(client: &Client, selection: &Selection, is_lenient: bool) -> Result<Catalog, Error> {
    let admin = client.admin();
    let cluster = admin.describe_cluster().await.map_err(Error::Source)?;
    avoid_cluster_denials(client).await;
    // What is only read for notes is not requested if that would be denied.
    let granted = admin.cluster_authorized_operations().await.ok();
    let may = |operation| granted.as_ref().is_none_or(|all| all.contains(&operation));
    let acls = if selection.skips_acls && !may(Operation::Describe) {
        Err(denial("DescribeAcls"))
    } else {
        admin.list_acls(&AclFilter::all()).await
    };
    let may_describe = !acls.as_ref().is_err_and(is_denied_on_cluster);
    let has_authorizer = !acls.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::SecurityDisabled));
    let users = match &acls {
        // Users need the same right to be listed, and without it Kafka 4.4 does not answer at all.
        Err(error) if !may_describe => Err(error.clone()),
        _ => admin.list_users().await.map(|users| Vec::from_iter(users.into_iter().map(|user| user.name))),
    };

    let listed = admin.list_topics().await.map_err(Error::Source)?;
    let visible = listed.iter().filter(|topic| !topic.is_internal && is_selected(&topic.name, selection));
    let visible = Vec::from_iter(visible.cloned());
    let cluster_id = cluster.id.clone().unwrap_or_default();
    let (mut topics, mut denied) = (Vec::new(), Vec::new());
    for (listed, described) in visible.iter().zip(describe(client, &cluster_id, &visible).await?) {
        match described {
            Ok(topic) => topics.extend(topic),
            Err(_) if is_lenient => {}
            Err(error) if is_denied(&error) => denied.push(listed.name.as_str()),
            Err(error) => return Err(Error::Source(error)),
        }
    }
    refuse_without("DescribeConfigs", &denied)?;
    let mut catalog = Catalog { cluster_id, topics, ..Catalog::default() };

    if has_authorizer {
        if !is_lenient {
            refuse_unreadable(&admin, &catalog.topics).await?;
        }
        find_hidden(&admin, selection, &listed, may_describe, &mut catalog).await.map_err(Error::Source)?;
    }
    if !may_describe && selection.has_group(ABSENT_NAME) {
        let problem = "some may be missing, since the source lists only those that its user may describe";
        let advice = "grant Describe on the cluster, or select the groups with --group or --no-groups";
        catalog.notes.push(Note::new("groups", problem, advice).unmirrored().lacking(Lack::Groups));
    }
    catalog.standing.security =
        (!selection.skips_acls).then_some(Security { has_authorizer, settings: None });
    if has_authorizer && !selection.skips_acls {
        let advice =
            "the user needs Describe on the cluster; or use --no-acls, and create them with `ottla acl add`";
        catalog.standing.acls = acls.as_ref().ok().map(|acls| acls.iter().map(access::fingerprint).collect());
        catalog.standing.hides_acls = acls.is_err();
        catalog.acls = or_note(acls, UNREAD_ACLS, advice, Some(Lack::Acls), &mut catalog.notes)?;
        let groups = match selection.groups {
            Some(_) => admin.list_groups().await.map_err(Error::Source)?,
            None => Vec::new(),
        };
        let groups: Vec<&str> = groups.iter().map(|group| group.id.as_str()).collect();
        let topics: Vec<&str> = catalog.topics.iter().map(|topic| topic.name.as_str()).collect();
        catalog.acls.retain(|acl| access::concerns(acl, selection, &topics, &groups));
    }
    if !selection.skips_quotas {
        let advice = "the user needs DescribeConfigs on the cluster; or use --no-quotas, and set them with `ottla quota set`";
        let quotas = admin.list_quotas(&QuotaEntity::default()).await;
        catalog.standing.has_quotas = quotas.is_ok();
        catalog.quotas = or_note(quotas, "quotas", advice, Some(Lack::Quotas), &mut catalog.notes)?;
    }

    catalog.standing.users = users.as_ref().ok().cloned();
    let users = users.map(|names| names.iter().map(|name| note_of_user(name)).collect());
    let mut left_behind = vec![("SCRAM users", "Describe", users)];
    let [groups, brokers] =
        if selection.skips_acls && selection.skips_quotas && !may(Operation::DescribeConfigs) {
            [Err(denial("ListConfigResources")), Err(denial("DescribeConfigs"))]
        } else {
            let groups = group_settings(&admin, selection, &mut catalog.standing).await;
            [groups, broker_settings(&admin, &mut catalog.standing).await]
        };
    left_behind.extend([
        ("group settings", "DescribeConfigs", groups),
        ("broker settings", "DescribeConfigs", brokers),
    ]);
    // A copy of nothing but topics and offsets needs no permission on the cluster. A standby has to be compared with its source.
    let is_optional = selection.skips_acls && selection.skips_quotas && !is_lenient;
    left_behind.retain(|(_, _, notes)| !(is_optional && notes.as_ref().is_err_and(is_denied_on_cluster)));
    for (subject, right, notes) in left_behind {
        let advice =
            format!("they are never copied; to have them listed, the user needs {right} on the cluster");
        let notes = or_note(notes, subject, &advice, None, &mut catalog.notes)?;
        catalog.notes.extend(notes);
    }
    upstream::extend(&mut catalog, client, selection).await?;
    // This comes last, so that it reveals a data loss that has affected any of the responses above.
    let topics = admin.list_topics().await.map_err(Error::Source)?;
    catalog.standing.origins = Some(origins(&catalog.cluster_id, &topics));
    Ok(catalog)
}

pub(super) fn origins(cluster_id: &str, topics: &[sdk::Topic]) -> Origins {
    topics.iter().map(|topic| (topic.name.to_string(), origin(cluster_id, topic))).collect_map()
}

/// Brokers create that topic for the first transactional id. To list the ids needs a right on each, and there may be millions.
pub(crate) async fn may_have_transactions(client: &Client) -> bool {
    let topics = client.admin().list_topics().await.unwrap_or_default();
    topics.iter().any(|topic| topic.name == "__transaction_state")
}

/// See [`Topic::origin`].
pub(super) fn origin(cluster_id: &str, topic: &sdk::Topic) -> String {
    match topic.id.is_zero() {
        true => format!("{cluster_id}/{}", topic.name),
        false => format!("{cluster_id}/{}", topic.id),
    }
}

pub(super) fn is_selected(name: &str, selection: &Selection) -> bool {
    !is_internal_name(name) && selection.has_topic(name)
}

/// Each of these topics with its settings; `None` if it was deleted meanwhile.
pub(super) async fn describe(
    client: &Client,
    cluster_id: &str,
    listed: &[sdk::Topic],
) -> Result<Vec<Result<Option<Topic>, sdk::Error>>, Error> {
    let names: Vec<&str> = listed.iter().map(|topic| topic.name.as_str()).collect();
    let described = settings::describe(client, &names).await.map_err(Error::Source)?;
    let adding = adding_replicas(client, listed).await;
    let fewest = listed.iter().map(|topic| replication_factor(topic, &adding)).min();
    let default = match fewest {
        Some(..durability::SAFE_REPLICAS) => durability::source_default(client).await,
        _ => 1,
    };
    let topics = listed.iter().zip(described).map(|(topic, settings)| {
        let replication_factor = replication_factor(topic, &adding);
        Ok(settings?.map(|settings| Topic {
            name: topic.name.to_string(),
            origin: origin(cluster_id, topic),
            partitions: topic.partitions_count(),
            replication_factor,
            is_below_default: replication_factor < default,
            settings,
        }))
    });
    Ok(topics.collect())
}

/// The replicas that reassignments are adding, as far as the source reports them in time. They only matter for
/// a topic of which no partition is fully in sync.
async fn adding_replicas(client: &Client, topics: &[sdk::Topic]) -> BTreeMap<sdk::TopicPartition, Vec<i32>> {
    const ANSWER_MAX: Duration = Duration::from_secs(1);
    let may_be_moving = |it: &sdk::Partition| it.in_sync_replicas.len() < it.replicas.len();
    if !topics.iter().any(|topic| topic.partitions.iter().all(may_be_moving)) {
        return BTreeMap::new();
    }
    let moves = tokio::time::timeout(ANSWER_MAX, client.admin().list_reassignments()).await;
    moves.into_iter().flatten().flatten().map(|it| (it.place, it.adding)).collect()
}

/// Partitions that are being moved have more replicas for a while, which a copy would keep for good.
fn replication_factor(topic: &sdk::Topic, adding: &BTreeMap<sdk::TopicPartition, Vec<i32>>) -> i16 {
    let counts = topic.partitions.iter().map(|partition| {
        let adding = adding.get(&sdk::TopicPartition::new(&topic.name, partition.index));
        partition.replicas.iter().filter(|id| adding.is_none_or(|adding| !adding.contains(id))).count()
    });
    let least = counts.min();
    i16::try_from(least.unwrap_or(1).max(1)).unwrap_or(i16::MAX)
}

async fn refuse_unreadable(admin: &Admin, topics: &[Topic]) -> Result<(), Error> {
    let asked = stream::iter(topics).map(|topic| admin.topic_authorized_operations(&topic.name));
    let answers: Vec<_> = asked.buffered(REQUESTS_MAX).collect().await;
    // Where a broker does not tell, the first fetch will.
    let lacks_read =
        |operations: &Vec<Operation>| !operations.is_empty() && !operations.contains(&Operation::Read);
    let denied = topics.iter().zip(&answers).filter(|(_, answer)| answer.as_ref().is_ok_and(lacks_read));
    refuse_without("Read", &denied.map(|(topic, _)| topic.name.as_str()).collect::<Vec<_>>())
}

fn refuse_without(right: &str, topics: &[&str]) -> Result<(), Error> {
    let names = match topics.len() {
        0 => return Ok(()),
        1 => format!("topic {}", topics[0]),
        2..=NAMES_MAX => format!("the topics {}", topics.join(", ")),
        count => format!("the topics {} and {} more", topics[..NAMES_MAX].join(", "), count - NAMES_MAX),
    };
    Err(Error::Refused(format!(
        "the source's user lacks the {right} permission on {names}: grant Read and DescribeConfigs, or use --exclude-topic"
    )))
}

/// Adds a note for each selected topic that the user may not describe, or one for all if their names cannot be found out. In that
/// case, patterns that do not match every name select among the visible topics.
async fn find_hidden(
    admin: &Admin,
    selection: &Selection,
    listed: &[sdk::Topic],
    may_describe_cluster: bool,
    catalog: &mut Catalog,
) -> Result<(), sdk::Error> {
    let Some(unlisted) = hidden_topics::unlisted(admin, listed).await? else {
        // Managed services reveal no names. Whoever may describe a topic that does not exist presumably sees all.
        let probe = vec![ABSENT_NAME.to_owned()];
        if selection.has_topic(ABSENT_NAME)
            && (!may_describe_cluster || !hidden_topics::denied(admin, probe).await?.is_empty())
        {
            let problem = "some may be missing, since the source lists only those that its user may describe";
            let advice = "grant Describe on the cluster and on all topics, or select the topics with --topic";
            catalog.notes.push(Note::new("topics", problem, advice).unmirrored().lacking(Lack::Topics));
        }
        return Ok(());
    };
    if unlisted.contains(OFFSETS_TOPIC)
        && !selection.skips_groups
        && admin.list_fenced_brokers().await.is_ok_and(|offline| !offline.is_empty())
    {
        let problem = format!(
            "some may be missing, since brokers are offline, and {OFFSETS_TOPIC} is hidden from the source's user"
        );
        let advice = "start the brokers, or grant Describe on that topic";
        catalog.notes.push(Note::new("groups", problem, advice).unmirrored().lacking(Lack::Groups));
    }
    let selected = unlisted.into_iter().filter(|name| is_selected(name, selection)).collect();
    catalog.hidden = hidden_topics::denied(admin, selected).await?;
    catalog.notes.extend(catalog.hidden.iter().map(|name| {
        Note::new(
            format!("topic {name}"),
            "it is not copied: the source's user is not authorized to describe it",
            "grant Read and DescribeConfigs on it, or use --exclude-topic",
        )
        .lacking(Lack::Topic(name.clone()))
    }));
    Ok(())
}

/// What the cluster would answer to a user who lacks the permission.
fn denial(request: &str) -> sdk::Error {
    sdk::Error::Refused {
        what: request.to_owned(),
        code: ErrorCode::ClusterAuthorizationFailed,
        message: None,
    }
}

fn is_denied_on_cluster(error: &sdk::Error) -> bool {
    error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
}

fn is_denied(error: &sdk::Error) -> bool {
    error.code() == Some(ErrorCode::TopicAuthorizationFailed)
}

/// What a cluster refuses to tell is a note, with this `lack` if only a permission is missing. If it does not answer, that is an error.
fn or_note<T>(
    read: Result<Vec<T>, sdk::Error>,
    subject: &str,
    advice: &str,
    lack: Option<Lack>,
    notes: &mut Vec<Note>,
) -> Result<Vec<T>, Error> {
    let lack = lack.filter(|_| read.as_ref().is_err_and(is_denied_on_cluster));
    let (why, advice) = match read {
        Ok(all) => return Ok(all),
        Err(sdk::Error::Unsupported { .. }) => {
            ("it has no API for that", "if the source has any, create them on the target")
        }
        // Azure Event Hubs gives this answer about its brokers.
        Err(sdk::Error::Refused { code: ErrorCode::UnknownTopicOrPartition, .. }) => {
            ("it does not describe them", "if the source has any, create them on the target")
        }
        Err(error) => match error.code().filter(|_| !error.is_retriable()) {
            Some(code) => (code.name(), advice),
            None => return Err(Error::Source(error)),
        },
    };
    let note = Note::new(subject, format!("they cannot be read from the source ({why})"), advice);
    notes.push(Note { lack, ..note.unmirrored() });
    Ok(Vec::new())
}

fn note_of_user(name: &str) -> Note {
    Note::new(
        format!("user {name}"),
        "the SCRAM password is not copied, since no broker reveals it",
        "create the user on the target with `ottla user create NAME`, unless it already exists",
    )
}

async fn group_settings(
    admin: &Admin,
    selection: &Selection,
    standing: &mut SourceFacts,
) -> Result<Vec<Note>, sdk::Error> {
    let mut groups = match admin.list_config_resources().await {
        // Groups have settings since Kafka 4.0, and they can be listed since 4.1.
        Err(sdk::Error::Unsupported { .. }) => Vec::new(),
        resources => resources?,
    };
    groups.retain(|resource| matches!(resource, Resource::Group(id) if selection.has_group(id)));
    let asked = stream::iter(&groups).map(|group| admin.describe_configs(group));
    let answers: Vec<_> = asked.buffered(REQUESTS_MAX).collect().await;
    let advice = "set them on the target with `ottla config set group GROUP KEY=VALUE`";
    let mut notes = Vec::new();
    for (group, answer) in groups.iter().zip(answers) {
        let entries = match answer {
            Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                let problem = "its settings are not copied, and the user lacks DescribeConfigs to list them";
                notes.push(Note::new(group.to_string(), problem, advice).unmirrored());
                continue;
            }
            entries => entries?,
        };
        if let (Resource::Group(id), Some(note)) = (group, own_settings(group, &entries, advice)) {
            notes.push(note);
            let own =
                entries.into_iter().filter(|it| it.is_set_here).filter_map(|it| Some((it.key, it.value?)));
            standing.group_settings.insert(id.clone(), own.collect());
        }
    }
    Ok(notes)
}

/// The settings of the brokers that respond. A broker that has just failed must not hold up a recovery.
pub(super) async fn describe_brokers(admin: &Admin) -> Result<Vec<(Resource, Vec<ConfigEntry>)>, sdk::Error> {
    let describe = async |id| {
        let broker = Resource::Broker(id);
        let entries = admin.describe_configs(&broker).await?;
        Ok::<_, sdk::Error>((broker, entries))
    };
    let cluster = admin.describe_cluster().await?;
    let mut asked: FuturesUnordered<_> = cluster.brokers.iter().map(|broker| describe(broker.id)).collect();
    let mut answers = Vec::from_iter(asked.next().await);
    while let Ok(Some(answer)) = timeout(BROKER_WAIT_MAX, asked.next()).await {
        answers.push(answer);
    }
    if answers.iter().any(Result::is_ok) {
        answers.retain(Result::is_ok);
    }
    answers.into_iter().collect()
}

async fn broker_settings(admin: &Admin, standing: &mut SourceFacts) -> Result<Vec<Note>, sdk::Error> {
    let (mut notes, mut has_tokens) = (Vec::new(), false);
    let defaults = (Resource::Brokers, admin.describe_configs(&Resource::Brokers).await?);
    let brokers = describe_brokers(admin).await?;
    if let Some(security) = &mut standing.security {
        security.settings = Some(settings_of(&brokers));
    }
    for (resource, entries) in [defaults].into_iter().chain(brokers) {
        has_tokens |=
            entries.iter().any(|entry| TOKEN_KEYS.contains(&entry.key.as_str()) && !entry.is_default);
        notes.extend(own_settings(&resource, &entries, BROKER_SETTINGS_ADVICE));
    }
    if has_tokens {
        notes.push(
            Note::new(
                "delegation tokens",
                "the source issues them, and Ottla does not support them",
                "switch these clients to SCRAM (`ottla user create NAME`) or OAUTHBEARER",
            )
            .unmirrored(),
        );
    }
    Ok(notes)
}

/// The note of a source that has the same cluster-wide settings as this cluster. `None` if they cannot be
/// compared.
pub(super) async fn note_of_cluster_settings(client: &Client) -> Option<Note> {
    let entries =
        timeout(BROKER_WAIT_MAX, client.admin().describe_configs(&Resource::Brokers)).await.ok()?.ok()?;
    let has_secrets = entries.iter().any(|it| it.is_set_here && it.is_sensitive);
    own_settings(&Resource::Brokers, &entries, BROKER_SETTINGS_ADVICE).filter(|_| !has_secrets)
}

/// A note on what was set for a group or for brokers at run time.
fn own_settings(resource: &Resource, entries: &[ConfigEntry], advice: &str) -> Option<Note> {
    let shown = |entry: &ConfigEntry| match (entry.key.as_str(), entry.value.as_deref()) {
        // Every cluster has this one (KIP-966). `durability` names the topics for which the target's value is too low.
        (settings::MIN_INSYNC, _) => None,
        // This remains after a broker is uncordoned.
        ("cordoned.log.dirs", Some("")) => None,
        (key, Some(value)) if !entry.is_sensitive => Some(format!("{key}={value}")),
        (key, _) => Some(key.to_owned()),
    };
    let mut set: Vec<String> = entries.iter().filter(|entry| entry.is_set_here).filter_map(shown).collect();
    set.sort();
    let problem = format!("settings are not copied: {}", set.join(", "));
    (!set.is_empty()).then(|| Note::new(resource.to_string(), problem, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_brokers_own_topics_are_left_out() {
        let names = ["__consumer_offsets", "__remote_log_metadata", "__debezium-heartbeat.db", "_schemas"];
        assert_eq!(names.map(|name| is_selected(name, &Selection::default())), [false, false, true, true]);
        let of_msk = ["__amazon_msk_canary", "__amazon_msk_connect_offsets_a"];
        assert_eq!(of_msk.map(|name| is_selected(name, &Selection::default())), [false, true]);
    }

    #[test]
    fn a_refusal_is_a_note_and_an_outage_an_error() {
        let refused = |code| sdk::Error::Refused { what: "quotas".to_owned(), code, message: None };
        let mut notes = Vec::new();
        let denied = or_note::<()>(
            Err(refused(ErrorCode::ClusterAuthorizationFailed)),
            "quotas",
            "",
            Some(Lack::Quotas),
            &mut notes,
        );
        assert!(denied.unwrap().is_empty());
        assert!(
            or_note::<()>(
                Err(refused(ErrorCode::NotController)),
                "quotas",
                "",
                Some(Lack::Quotas),
                &mut notes
            )
            .is_err()
        );
        assert!(
            or_note::<()>(Err(sdk::Error::Closed("client")), "quotas", "", Some(Lack::Quotas), &mut notes)
                .is_err()
        );
        assert!(
            matches!(&notes[..], [note] if note.problem.contains("CLUSTER_AUTHORIZATION_FAILED")),
            "{notes:?}"
        );
        or_note::<()>(
            Err(refused(ErrorCode::UnknownTopicOrPartition)),
            "ACLs",
            "",
            Some(Lack::Acls),
            &mut notes,
        )
        .unwrap();
        assert_eq!(Vec::from_iter(notes.into_iter().map(|it| it.lack)), [Some(Lack::Quotas), None]);
    }

    #[test]
    fn settings_of_brokers_are_listed_without_secrets_and_defaults() {
        let entry = |key: &str, value: &str, is_set_here| {
            let mut entry = ConfigEntry::default();
            (entry.key, entry.value) = (key.to_owned(), Some(value.to_owned()));
            (entry.is_set_here, entry.is_sensitive) = (is_set_here, key.ends_with("password"));
            entry
        };
        let mut entries = vec![entry("min.insync.replicas", "2", true), entry("num.partitions", "3", false)];
        entries.push(entry("cordoned.log.dirs", "", true));
        assert_eq!(own_settings(&Resource::Brokers, &entries, ""), None);
        entries.extend([entry("ssl.key.password", "secret", true), entry("log.roll.ms", "5", true)]);
        let note = own_settings(&Resource::Brokers, &entries, "").unwrap();
        assert_eq!(note.problem, "settings are not copied: log.roll.ms=5, ssl.key.password");
    }
}
