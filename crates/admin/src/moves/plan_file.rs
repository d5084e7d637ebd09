//! Plans in the JSON of `kafka-reassign-partitions`: reading, writing, and checking them against a cluster.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use ottla_client_sdk::{Admin, BrokerCondition, Error, Topic, TopicPartition};
use ottla_protocol::settings::typed;
use ottla_protocol::text::counted;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::directories::Directories;
use super::{ANY_DIRECTORY, Move, describe_topics, in_progress};
use crate::brokers;
use crate::error::PlanError;

const VERSION: i32 = 1;
const FORM: &str = r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2]}]}"#;

/// Fields that have no meaning here. Kafka's tool ignores them, and people and other tools add some.
type Others = BTreeMap<String, IgnoredAny>;

#[derive(Debug, Deserialize, Serialize)]
pub struct PlanFile {
    version: Option<i32>,
    partitions: Vec<Entry>,
    #[serde(flatten, skip_serializing)]
    others: Others,
}

/// Where a partition should be.
#[derive(Debug, Deserialize, Serialize)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
    #[serde(flatten, skip_serializing)]
    others: Others,
}

impl PlanFile {
    pub fn of(moves: &[Move]) -> PlanFile {
        let entry = |one: &Move| {
            let mut log_dirs = one.log_dirs.clone();
            log_dirs.resize(one.to.len(), ANY_DIRECTORY.to_owned());
            Entry {
                topic: one.topic.clone(),
                partition: one.partition,
                replicas: one.to.clone(),
                log_dirs: Some(log_dirs),
                others: Others::new(),
            }
        };
        PlanFile {
            version: Some(VERSION),
            partitions: moves.iter().map(entry).collect(),
            others: Others::new(),
        }
    }

    /// # Errors
    /// When the text is not a plan.
    pub fn parse(text: &str) -> Result<PlanFile, PlanError> {
        let plan: PlanFile = serde_json::from_str(text).map_err(|wrong| {
            PlanError::Invalid(match text.contains("Current partition replica assignment") {
                true => "the file contains the whole output of kafka-reassign-partitions: keep only the line of JSON with the plan to execute".to_owned(),
                false => format!("{wrong}: a plan looks like {FORM}"),
            })
        })?;
        if let Some(version) = plan.version.filter(|version| *version != VERSION) {
            return Err(PlanError::Invalid(format!(
                "the plan has version {version}, but only version {VERSION} is supported"
            )));
        }
        let mut seen = BTreeSet::new();
        for Entry { topic, partition, replicas, log_dirs, others } in &plan.partitions {
            let place = format!("{topic}-{partition}");
            let is_misspelled = |field: &&String| typed::misspelled(field, &["log_dirs"]).is_some();
            if let Some(field) = others.keys().find(is_misspelled).filter(|_| log_dirs.is_none()) {
                return Err(PlanError::Invalid(format!(
                    "{place} has the unknown field `{field}`: did you mean `log_dirs`?"
                )));
            }
            if !seen.insert((topic, partition)) {
                return Err(PlanError::Invalid(format!("{place} is in the plan twice: keep one")));
            }
            if replicas.is_empty() {
                return Err(PlanError::Invalid(format!(
                    "{place} has no replicas: specify at least one broker"
                )));
            }
            let mut brokers = BTreeSet::new();
            if let Some(twice) = replicas.iter().find(|id| !brokers.insert(*id)) {
                return Err(PlanError::Invalid(format!(
                    "{place} has broker {twice} twice among its replicas"
                )));
            }
            if let Some(paths) = log_dirs.as_ref().filter(|paths| paths.len() != replicas.len()) {
                let (replicas, paths) = (counted(replicas.len(), "replica"), paths.len());
                return Err(PlanError::Invalid(format!(
                    "{place} has {replicas}, but {paths} log_dirs: give a path or \"any\" for each"
                )));
            }
        }
        Ok(plan)
    }

    pub fn ignored_fields(&self) -> Vec<&str> {
        let of_entries = self.partitions.iter().flat_map(|entry| entry.others.keys());
        let fields: BTreeSet<&str> = self.others.keys().chain(of_entries).map(String::as_str).collect();
        fields.into_iter().collect()
    }

    /// Checks the whole plan against the cluster, and returns a move for each of its partitions.
    ///
    /// # Errors
    /// For the first partition, broker or directory that does not exist, or is offline.
    pub fn moves(self, admin: &Admin) -> LocalBoxFuture<'_, Result<Vec<Move>, PlanError>> {
        Box::pin(async move {
            let online = admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect();
            let fenced = match admin.list_fenced_brokers().await {
                Err(Error::Unsupported { .. }) => None,
                fenced => Some(fenced?.iter().map(|broker| broker.id).collect()),
            };
            let ongoing = in_progress(admin).await?;
            let topics =
                describe_topics(admin, self.partitions.iter().map(|entry| entry.topic.as_str())).await?;
            let mut paths = self.partitions.iter().flat_map(|entry| entry.log_dirs.iter().flatten());
            let has_paths = paths.any(|path| path != ANY_DIRECTORY);
            let directories = if has_paths { Directories::ask(admin).await? } else { Directories::default() };
            let conditions = brokers::conditions(admin).await;
            let cluster = Cluster { online, fenced, conditions, topics, ongoing, directories };
            self.partitions.into_iter().map(|entry| cluster.check(entry)).collect()
        })
    }
}

#[derive(Default)]
struct Cluster {
    online: BTreeSet<i32>,
    /// Kafka before 4.0 does not report them.
    fenced: Option<BTreeSet<i32>>,
    conditions: Vec<BrokerCondition>,
    topics: BTreeMap<String, Topic>,
    ongoing: BTreeMap<TopicPartition, Move>,
    directories: Directories,
}

impl Cluster {
    fn check(&self, entry: Entry) -> Result<Move, PlanError> {
        let Entry { topic: name, partition, replicas, log_dirs, .. } = entry;
        let Some(topic) = self.topics.get(&name) else {
            return Err(PlanError::NotFound(format!(
                "there is no topic {name}: `ottla topic list` shows all topics"
            )));
        };
        let place = TopicPartition::new(&name, partition);
        let Some(present) = topic.partition(partition) else {
            let last = topic.partitions_count() - 1;
            return Err(PlanError::NotFound(format!(
                "there is no partition {place}: {name} has partitions 0 to {last}"
            )));
        };
        let from = self.ongoing.get(&place).map_or(&present.replicas, |one| &one.from);
        let mut one = Move::new(&place, from.clone(), replicas);
        for id in one.to.iter().filter(|id| one.from != one.to && !self.online.contains(id)) {
            let is_present = present.replicas.contains(id);
            if !self.fenced.as_ref().map_or(is_present, |fenced| fenced.contains(id)) {
                return Err(PlanError::NotFound(format!(
                    "{place}: there is no broker {id}: `ottla cluster` shows all brokers"
                )));
            }
            if !is_present {
                return Err(PlanError::Invalid(format!(
                    "{place}: broker {id} is offline, so it cannot get a replica: start it, or specify another"
                )));
            }
        }
        check_uncordoned(&one, &present.replicas, &self.conditions)?;
        for (broker, path) in one.to.clone().into_iter().zip(log_dirs.unwrap_or_default()) {
            if path != ANY_DIRECTORY {
                aim_at_directory(&mut one, broker, &path, &self.directories)?;
            }
        }
        Ok(one)
    }
}

/// Refuses a move to a cordoned broker that is not among the `present` replicas, as the controller would.
pub(super) fn check_uncordoned(
    one: &Move,
    present: &[i32],
    conditions: &[BrokerCondition],
) -> Result<(), PlanError> {
    let mut cordoned = conditions.iter().filter(|it| it.is_cordoned).map(|it| it.broker);
    match cordoned.find(|id| one.to.contains(id) && !present.contains(id)) {
        Some(id) => Err(PlanError::Invalid(format!(
            "{}: broker {id} is cordoned, so it cannot get a replica: run `ottla cluster uncordon {id}`, or specify another",
            one.place()
        ))),
        None => Ok(()),
    }
}

/// Names the directory of a move's replica on `broker`, unless it is there and stays there.
///
/// # Errors
/// When the broker has no such directory, either is offline, or the directory is cordoned.
pub(super) fn aim_at_directory(
    one: &mut Move,
    broker: i32,
    path: &str,
    directories: &Directories,
) -> Result<(), PlanError> {
    let place = one.place();
    let of_broker = || directories.all.iter().filter(|directory| directory.broker == broker);
    let plain = |path: &'_ str| path.trim_end_matches(['/', '\\']).to_owned();
    // Brokers describe absolute paths. A relative one, as in `log.dirs`, names the only directory that ends with it.
    let ending = format!("/{}", plain(path).trim_start_matches("./"));
    let mut endings = of_broker().filter(|directory| plain(&directory.path).ends_with(&ending));
    let relative = endings.next().filter(|_| endings.next().is_none());
    let Some(target) = of_broker().find(|directory| plain(&directory.path) == plain(path)).or(relative)
    else {
        let paths: Vec<&str> = of_broker().map(|directory| directory.path.as_str()).collect();
        if paths.is_empty() {
            return Err(PlanError::Invalid(format!(
                "{place}: broker {broker} is offline, so its log directories cannot be used"
            )));
        }
        return Err(PlanError::NotFound(format!(
            "{place}: broker {broker} has no log directory {path}, only {}",
            paths.join(", ")
        )));
    };
    if target.error.is_some() {
        return Err(PlanError::Invalid(format!(
            "{place}: the log directory {path} of broker {broker} is offline: specify another"
        )));
    }
    let is_there = directories.replica(&place, broker).is_some_and(|replica| replica.path == target.path);
    if target.is_cordoned && !is_there {
        return Err(PlanError::Invalid(format!(
            "{place}: the log directory {path} of broker {broker} is cordoned: specify another"
        )));
    }
    if !is_there || directories.future(&place, broker).is_some() {
        one.set_directory(broker, &target.path);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::{ErrorCode, LogDirectory, Partition};

    use super::*;

    /// `t-0` is on brokers 1 and 3, of which 3 is fenced, as is 4. Brokers 3 and 5 are cordoned.
    fn cluster() -> Cluster {
        let (mut topic, mut partition) = (Topic::default(), Partition::default());
        partition.replicas = vec![1, 3];
        topic.partitions.push(partition);
        let mut all = vec![LogDirectory::default(); 4];
        for (directory, path) in all.iter_mut().zip(["/a", "/b", "/broken", "/old"]) {
            (directory.broker, directory.path) = (1, path.to_owned());
        }
        all[0].replicas.push((TopicPartition::new("t", 0), 7));
        all[2].error = Some(ErrorCode::KafkaStorageError);
        (all[0].is_cordoned, all[3].is_cordoned) = (true, true);
        let mut conditions = vec![BrokerCondition::default(); 2];
        for (condition, broker) in conditions.iter_mut().zip([3, 5]) {
            (condition.broker, condition.is_cordoned) = (broker, true);
        }
        Cluster {
            online: [1, 2, 5].into(),
            conditions,
            fenced: Some([3, 4].into()),
            topics: [("t".to_owned(), topic)].into(),
            directories: Directories::new(all),
            ..Cluster::default()
        }
    }

    fn moves(text: &str) -> Result<Vec<Move>, PlanError> {
        PlanFile::parse(text)?.partitions.into_iter().map(|entry| cluster().check(entry)).collect()
    }

    fn plan(fields: &str) -> String {
        format!(r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,{fields}}}]}}"#)
    }

    #[test]
    fn a_plan_names_brokers_and_directories() {
        let one = |fields| moves(&plan(fields)).unwrap().remove(0);
        let moved = one(r#""replicas":[2,3]"#);
        assert_eq!(moved, Move::new(&TopicPartition::new("t", 0), vec![1, 3], vec![2, 3]));
        assert!(!one(r#""replicas":[1,3],"log_dirs":["/a","any"]"#).changes_anything());
        assert_eq!(one(r#""replicas":[2,1],"log_dirs":["any","/b/"]"#).log_dirs, ["any", "/b"]);
        assert_eq!(one(r#""replicas":[2,1],"log_dirs":["any","./b"]"#).log_dirs, ["any", "/b"]);
        assert!(moves("{\"partitions\": []}\r\n\r\n").unwrap().is_empty());
        let written = serde_json::to_string(&PlanFile::of(&[moved])).unwrap();
        assert_eq!(written, plan(r#""replicas":[2,3],"log_dirs":["any","any"]"#));
    }

    #[test]
    fn further_fields_are_named_and_change_nothing() {
        let further = plan(r#""replicas":[2,3],"observers":[1],"_comment":{"by":null}"#).replacen(
            '{',
            r#"{"_comment":"from Current partition replica assignment","#,
            1,
        );
        assert_eq!(PlanFile::parse(&further).unwrap().ignored_fields(), ["_comment", "observers"]);
        assert_eq!(moves(&further).unwrap(), moves(&plan(r#""replicas":[2,3]"#)).unwrap());
    }

    #[test]
    fn what_is_wrong_with_a_plan_is_named() {
        let twice = r#""replicas":[1]},{"topic":"t","partition":0,"replicas":[2]"#;
        let (invalid, not_found) = (false, true);
        let cases = [
            (String::new(), invalid, "a plan looks like"),
            (format!("Current partition replica assignment\n{FORM}"), invalid, "keep only the line"),
            (r#"{"version":2,"partitions":[]}"#.to_owned(), invalid, "version 2"),
            (plan(r#""replicas":[1],"logdirs":["/b"]"#), invalid, "unknown field `logdirs`"),
            (plan(r#""replicas":["1"]"#), invalid, "line 1 column"),
            (plan(twice), invalid, "t-0 is in the plan twice"),
            (plan(r#""replicas":[]"#), invalid, "no replicas"),
            (plan(r#""replicas":[1,2,1]"#), invalid, "broker 1 twice"),
            (plan(r#""replicas":[1,2],"log_dirs":["any"]"#), invalid, "2 replicas, but 1 log_dirs"),
            (FORM.to_owned(), not_found, "no topic orders"),
            (plan(r#""replicas":[1]"#).replace(":0", ":-1"), not_found, "partitions 0 to 0"),
            (plan(r#""replicas":[9]"#), not_found, "no broker 9"),
            (plan(r#""replicas":[4]"#), invalid, "broker 4 is offline"),
            (plan(r#""replicas":[3],"log_dirs":["/a"]"#), invalid, "broker 3 is offline"),
            (plan(r#""replicas":[1],"log_dirs":["/c"]"#), not_found, "only /a, /b"),
            (plan(r#""replicas":[1],"log_dirs":["/broken"]"#), invalid, "/broken of broker 1 is offline"),
            (plan(r#""replicas":[1],"log_dirs":["/old"]"#), invalid, "/old of broker 1 is cordoned"),
            (plan(r#""replicas":[5]"#), invalid, "broker 5 is cordoned"),
        ];
        for (text, is_not_found, said) in cases {
            let error = moves(&text).unwrap_err();
            assert_eq!(matches!(error, PlanError::NotFound(_)), is_not_found, "{text}: {error}");
            assert!(error.to_string().contains(said), "{text}: {error}");
        }
    }
}
