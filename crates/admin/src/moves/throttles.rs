//! Sets and removes the throttles of moves (KIP-73): rates on brokers, and lists of replicas on topics.
//!
//! Whoever cleans up after a run that was killed has to tell its throttles from the operator's, and Kafka has no place
//! for remarks. So the settings say it themselves:
//!
//! * Rates and list entries of this command begin with a zero (`010485760`, `03:2`), which brokers ignore.
//! * A broker's own rate that had to be lowered is kept in a topic's list, as entries for partitions that no topic has
//!   (see [`note`]).
//!
//! If that topic is deleted while no command is waiting for the move, the saved rate is lost. An existing
//! rate that is lower than the requested one stays in effect.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{
    Admin, ConfigChange, ConfigEntry, ConfigSource, Error, ErrorCode, Resource, TopicPartition,
};

use super::directories::Directories;
use super::{Event, Move, Observer, Throttle, for_all, in_progress, unless_deleted};
use crate::units::bytes_text;

const LISTS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// A list that means all replicas, and cannot have other entries.
const ALL_REPLICAS: &str = "*";

/// Notes name a rate by its index here.
const RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const REPLICATION_RATES: [usize; 2] = [0, 1];
const DIRECTORY_RATE: usize = 2;

/// A broker, and the index of one of its rates.
type RateKey = (i32, usize);

/// A list that is set on a topic.
struct List {
    topic: String,
    key: &'static str,
    entries: Vec<String>,
}

/// The throttles of one run.
pub struct Throttles<'a> {
    admin: Admin,
    observer: Observer<'a>,
    rate: Option<i64>,
    /// The rates that this run has dealt with, and the operator's value of each.
    before: BTreeMap<RateKey, Option<String>>,
    /// Those of them that it has set.
    taken: BTreeSet<RateKey>,
    /// The operator's values that were noted in lists when it last tidied up.
    noted: BTreeMap<RateKey, i64>,
}

impl<'a> Throttles<'a> {
    pub fn new(admin: &Admin, throttle: Throttle, observer: Observer<'a>) -> Throttles<'a> {
        Throttles {
            admin: admin.clone(),
            observer,
            rate: throttle.0,
            before: BTreeMap::new(),
            taken: BTreeSet::new(),
            noted: BTreeMap::new(),
        }
    }

    /// Throttles moves that are about to begin.
    pub(super) async fn add(&mut self, moves: &[Move]) -> Result<(), Error> {
        let moves: Vec<&Move> = moves.iter().filter(|one| one.copies()).collect();
        let Some(rate) = self.rate.filter(|_| !moves.is_empty()) else { return Ok(()) };
        let admin = &self.admin;
        let open = for_all(entries(moves.iter().copied()), async |(topic, wanted)| {
            let set = read_lists(admin, topic).await?;
            let is_open =
                |key: &&str| !set.iter().any(|list| list.key == *key && list.entries == [ALL_REPLICAS]);
            let changes = LISTS.iter().zip(wanted).filter(|(key, new)| is_open(key) && !new.is_empty());
            let changes = changes.map(|(key, new)| ConfigChange::Append((*key).to_owned(), new.join(",")));
            alter_topic(admin, topic, changes.collect()).await?;
            Ok(LISTS.into_iter().find(is_open).map(|key| (topic, key)))
        });
        let notebook = open.await?.into_iter().flatten().next();
        let mut wanted: BTreeMap<i32, BTreeSet<usize>> = BTreeMap::new();
        for one in moves {
            if one.adding().next().is_some() {
                one.from
                    .iter()
                    .chain(&one.to)
                    .for_each(|id| wanted.entry(*id).or_default().extend(REPLICATION_RATES));
            }
            one.directories().for_each(|(id, _)| _ = wanted.entry(id).or_default().insert(DIRECTORY_RATE));
        }
        // For each batch anew: a broker may have come back, or another run has ended and removed the rates.
        for (broker, settings) in read_brokers(admin, |id| wanted.contains_key(&id)).await? {
            let mut changes = Vec::new();
            for &index in &wanted[&broker] {
                let entry = settings.iter().find(|entry| entry.key == RATES[index]);
                if self.take_rate((broker, index), entry, rate, notebook).await? {
                    self.taken.insert((broker, index));
                    let noted = self.noted.get(&(broker, index)).copied();
                    let rate = rate.min(entry.and_then(|entry| hidden_rate(entry, noted)).unwrap_or(rate));
                    changes.push(ConfigChange::Set(RATES[index].to_owned(), format!("0{rate}")));
                }
            }
            if !changes.is_empty() {
                self.admin.alter_configs(&Resource::Broker(broker), &changes).await?;
            }
        }
        Ok(())
    }

    /// Whether this run should set a rate. If so, the operator's value has been noted in the list `notebook`.
    async fn take_rate(
        &mut self,
        key: RateKey,
        entry: Option<&ConfigEntry>,
        rate: i64,
        notebook: Option<(&str, &str)>,
    ) -> Result<bool, Error> {
        let own = entry.and_then(own_value);
        let is_first = !self.before.contains_key(&key);
        let before =
            self.before.entry(key).or_insert_with(|| own.filter(|it| !is_marked(it)).map(str::to_owned));
        // A rate that somebody changes during the run stays.
        if own.is_some_and(is_marked) || before.as_deref() != own {
            return Ok(is_first);
        }
        let value = entry.and_then(|entry| entry.value.as_deref()?.parse::<i64>().ok());
        let is_set_here = entry.is_some_and(|entry| entry.is_set_here);
        match (value, notebook) {
            (None, _) if !is_set_here => return Ok(true),
            (Some(value), _) if value > rate && !is_set_here => return Ok(true),
            (Some(value), Some((topic, list))) if value > rate => {
                let change = ConfigChange::Append(list.to_owned(), note(key, value).join(","));
                alter_topic(&self.admin, topic, vec![change]).await?;
                return Ok(true);
            }
            // It is lower, or could not be put back.
            _ => {}
        }
        if is_first && value != Some(rate) {
            let value = value.map_or("secret".to_owned(), |value| format!("{}/s", bytes_text(value)));
            let text = format!("broker {} keeps the {} that is set for it: {value}", key.0, RATES[key.1]);
            (self.observer)(Event::Remark(text));
        }
        Ok(false)
    }

    /// Takes moves that have ended off the lists, which would grow too long otherwise.
    pub(super) async fn remove(&self, moves: &[Move]) -> Result<(), Error> {
        let ours = entries(moves.iter().filter(|_| self.rate.is_some()));
        let removed = for_all(ours, async |(topic, lists)| {
            let changes = LISTS.iter().zip(lists).filter(|(_, gone)| !gone.is_empty());
            let changes =
                changes.map(|(key, gone)| ConfigChange::Subtract((*key).to_owned(), gone.join(",")));
            alter_topic(&self.admin, topic, changes.collect()).await
        });
        removed.await.map(|_| ())
    }

    /// Removes the throttles of this and of earlier runs, and says which have to stay.
    ///
    /// # Errors
    /// Errors that the cluster returns.
    pub async fn release(&mut self) -> Result<(), Error> {
        let staying: Vec<String> = self.tidy().await?.iter().map(ToString::to_string).collect();
        if !staying.is_empty() {
            (self.observer)(Event::Remark(format!(
                "brokers {} stay throttled, since they are offline or other moves are in progress: `ottla topic move --wait` \
                 removes the throttles later",
                staying.join(",")
            )));
        }
        Ok(())
    }

    /// Removes those throttles of this command that no move in progress needs. Returns the brokers that keep a rate.
    pub(super) async fn tidy(&mut self) -> Result<BTreeSet<i32>, Error> {
        let admin = &self.admin;
        let topics = admin.list_topics().await?;
        let lists =
            for_all(&topics, async |topic| unless_hidden(read_lists(admin, &topic.name).await)).await?;
        let lists: Vec<List> = lists.into_iter().flatten().collect();
        let brokers = unless_hidden(read_brokers(admin, |_| true).await)?;
        // After the settings: a move that another run begins meanwhile has none among them.
        let moving = in_progress(admin).await?;
        let moving_topics: BTreeSet<&str> = moving.values().map(|one| one.topic.as_str()).collect();
        let is_needed = |list: &List, entry: &str| match our_partition(entry) {
            Some(partition) => moving.contains_key(&TopicPartition::new(&list.topic, partition)),
            None => entry == ALL_REPLICAS && moving_topics.contains(list.topic.as_str()),
        };
        let is_replicating = lists.iter().any(|list| list.entries.iter().any(|entry| is_needed(list, entry)));
        let noted = noted_rates(lists.iter().flat_map(|list| &list.entries));

        let is_online = |id: &i32| brokers.iter().any(|(broker, _)| broker == id);
        let mut staying: BTreeSet<i32> =
            self.taken.iter().map(|key| key.0).filter(|id| !is_online(id)).collect();
        let (mut settled, mut directories) = (BTreeSet::new(), None);
        for (broker, settings) in &brokers {
            let mut changes = Vec::new();
            for (index, name) in RATES.into_iter().enumerate() {
                let key = (*broker, index);
                let own = settings.iter().find(|entry| entry.key == name).and_then(own_value);
                let before = self.before.get(&key).filter(|_| self.taken.contains(&key));
                // The broker may not have learnt yet of a rate that was set a moment ago.
                if own.is_some_and(is_marked) || before.is_some_and(|before| before.as_deref() == own) {
                    let is_in_use = match (index, &mut directories) {
                        (DIRECTORY_RATE, Some(known)) => has_futures(known, *broker),
                        (DIRECTORY_RATE, unknown) => {
                            has_futures(unknown.insert(Directories::ask(admin).await?), *broker)
                        }
                        _ => is_replicating,
                    };
                    if is_in_use {
                        staying.insert(*broker);
                        continue;
                    }
                    changes.push(match noted.get(&key).map(i64::to_string).or(before.cloned().flatten()) {
                        Some(value) => ConfigChange::Set(name.to_owned(), value),
                        None => ConfigChange::Reset(name.to_owned()),
                    });
                }
                settled.insert(key);
            }
            if !changes.is_empty() {
                admin.alter_configs(&Resource::Broker(*broker), &changes).await?;
            }
        }

        // Notes go only after their rates have been put back.
        let cleared = for_all(&lists, async |list| {
            let goes = |entry: &&str| match parse_note(entry) {
                Some((key, _)) => settled.contains(&key),
                None => our_partition(entry).is_some() && !is_needed(list, entry),
            };
            let gone: Vec<&str> = list.entries.iter().map(String::as_str).filter(goes).collect();
            let change = match gone.len() {
                count if count == list.entries.len() => ConfigChange::Reset(list.key.to_owned()),
                0 => return Ok(()),
                _ => ConfigChange::Subtract(list.key.to_owned(), gone.join(",")),
            };
            alter_topic(admin, &list.topic, vec![change]).await
        });
        cleared.await?;
        self.noted = noted;
        Ok(staying)
    }
}

fn has_futures(directories: &Directories, broker: i32) -> bool {
    directories.all.iter().any(|one| one.broker == broker && !one.future_replicas.is_empty())
}

/// By topic, the entries for each of [`LISTS`]: any old replica may lead, and the new ones follow.
fn entries<'a>(moves: impl Iterator<Item = &'a Move>) -> BTreeMap<&'a str, [Vec<String>; 2]> {
    let mut topics: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for one in moves {
        let [leaders, followers] = topics.entry(&one.topic).or_default();
        let entry = |broker: i32| format!("0{}:{broker}", one.partition);
        if one.adding().next().is_some() {
            leaders.extend(one.from.iter().copied().map(entry));
            followers.extend(one.adding().map(entry));
        }
    }
    topics
}

fn is_marked(number: &str) -> bool {
    number.len() > 1 && number.starts_with('0')
}

/// The partition of a list entry that this command has made.
fn our_partition(entry: &str) -> Option<i32> {
    entry.split_once(':').filter(|(partition, _)| is_marked(partition))?.0.parse().ok()
}

/// A partition number has 31 bits, so a rate is cut into pieces of seven digits.
const PIECE: i64 = 10_000_000;
const PIECES: u32 = 3;

/// List entries that keep a rate. The digits of their partitions are a 1, the index of the rate, the index of the
/// piece, and the piece.
fn note((broker, index): RateKey, rate: i64) -> Vec<String> {
    (0..PIECES)
        .map(|piece| format!("1{index}{piece}{:07}:{broker}", rate / PIECE.pow(piece) % PIECE))
        .collect()
}

/// The rate that a list entry is a note of, the index of its piece, and the piece.
fn parse_note(entry: &str) -> Option<(RateKey, (u32, i64))> {
    let (partition, broker) = entry.split_once(':')?;
    let digits = partition.strip_prefix('1').filter(|digits| digits.len() == 9 && digits.is_ascii())?;
    let index = digits[..1].parse().ok().filter(|index| *index < RATES.len())?;
    let piece = digits[1..2].parse().ok().filter(|piece| *piece < PIECES)?;
    Some(((broker.parse().ok()?, index), (piece, digits[2..].parse().ok()?)))
}

/// The rates of which all pieces are among these entries.
fn noted_rates<'a>(entries: impl Iterator<Item = &'a String>) -> BTreeMap<RateKey, i64> {
    let mut pieces: BTreeMap<RateKey, BTreeMap<u32, i64>> = BTreeMap::new();
    for (key, (piece, value)) in entries.filter_map(|entry| parse_note(entry)) {
        pieces.entry(key).or_default().insert(piece, value);
    }
    let join = |pieces: &BTreeMap<u32, i64>| {
        (0..PIECES)
            .rev()
            .try_fold(0i64, |rate, piece| rate.checked_mul(PIECE)?.checked_add(*pieces.get(&piece)?))
    };
    pieces.iter().filter_map(|(key, pieces)| Some((*key, join(pieces)?))).collect()
}

/// The value that is set for this broker alone, as it was written: Kafka keeps the text only in the synonyms.
fn own_value(entry: &ConfigEntry) -> Option<&str> {
    entry.synonyms.iter().find(|synonym| synonym.source == ConfigSource::Broker)?.value.as_deref()
}

/// The operator's rate that one of an earlier run hides: the one that was noted, or else that of all brokers.
fn hidden_rate(entry: &ConfigEntry, noted: Option<i64>) -> Option<i64> {
    if !own_value(entry).is_some_and(is_marked) {
        return None;
    }
    let inherited = entry.synonyms.iter().find(|synonym| synonym.source != ConfigSource::Broker);
    noted.or_else(|| inherited?.value.as_deref()?.parse().ok())
}

/// The settings of online brokers.
async fn read_brokers(
    admin: &Admin,
    is_wanted: impl Fn(i32) -> bool,
) -> Result<Vec<(i32, Vec<ConfigEntry>)>, Error> {
    let online = async || Ok(admin.describe_cluster().await?.brokers.into_iter().map(|broker| broker.id));
    let settings = for_all(online().await?.filter(|id| is_wanted(*id)), async |id| {
        match admin.explain_configs(&Resource::Broker(id)).await {
            Ok(settings) => Ok(Some((id, settings))),
            // It may have died a moment ago.
            Err(error) if online().await?.any(|other| other == id) => Err(error),
            Err(_) => Ok(None),
        }
    });
    Ok(settings.await?.into_iter().flatten().collect())
}

async fn read_lists(admin: &Admin, topic: &str) -> Result<Vec<List>, Error> {
    let settings = unless_deleted(admin.describe_configs(&Resource::Topic(topic.to_owned())).await)?;
    let lists = settings.into_iter().flatten().filter(|entry| entry.is_set_here).filter_map(|entry| {
        let key = LISTS.into_iter().find(|key| *key == entry.key)?;
        let entries =
            entry.value?.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect();
        Some(List { topic: topic.to_owned(), key, entries })
    });
    Ok(lists.collect())
}

async fn alter_topic(admin: &Admin, topic: &str, changes: Vec<ConfigChange>) -> Result<(), Error> {
    if !changes.is_empty() {
        unless_deleted(admin.alter_configs(&Resource::Topic(topic.to_owned()), &changes).await)?;
    }
    Ok(())
}

/// A user cannot have set throttles where they may not see settings.
fn unless_hidden<T>(answer: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match answer.as_ref().err().and_then(Error::code) {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => Ok(Vec::new()),
        _ => answer,
    }
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::ConfigSynonym;

    use super::*;

    #[test]
    fn the_operators_rate_is_found_behind_that_of_an_earlier_run() {
        let entry = |values: &[&str]| {
            let mut entry = ConfigEntry::default();
            for (value, source) in values.iter().zip([ConfigSource::Broker, ConfigSource::Brokers]) {
                let mut synonym = ConfigSynonym::default();
                (synonym.value, synonym.source) = (Some((*value).to_owned()), source);
                entry.synonyms.push(synonym);
            }
            entry
        };
        assert_eq!(hidden_rate(&entry(&["010", "500"]), Some(700)), Some(700));
        assert_eq!(hidden_rate(&entry(&["010", "500"]), None), Some(500));
        assert_eq!(hidden_rate(&entry(&["010"]), None), None);
        assert_eq!(hidden_rate(&entry(&["900", "500"]), Some(700)), None);
    }

    #[test]
    fn old_replicas_are_throttled_as_leaders_and_new_ones_as_followers() {
        let one =
            |partition, to: &[i32]| Move::new(&TopicPartition::new("t", partition), vec![1, 2], to.to_vec());
        let moves = [one(0, &[2, 3]), one(1, &[2, 1]), one(12, &[4, 5])];
        let [leaders, followers] = entries(moves.iter()).remove("t").unwrap();
        assert_eq!(
            (leaders.join(","), followers.join(",")),
            ("00:1,00:2,012:1,012:2".into(), "00:3,012:4,012:5".into())
        );
        let partitions = ["00:1", "012:4", "0:1", "12:4", "*"].map(our_partition);
        assert_eq!(partitions, [Some(0), Some(12), None, None, None]);
    }

    #[test]
    fn every_rate_can_be_noted_in_entries_that_brokers_accept() {
        let rates = BTreeMap::from([((1, 0), 1), ((1, 1), i64::MAX), ((20, 2), 104_857_600)]);
        let mut entries: Vec<String> = rates.iter().flat_map(|(key, rate)| note(*key, *rate)).collect();
        for entry in &entries {
            let partition: i32 = entry.split_once(':').unwrap().0.parse().unwrap();
            assert!(partition >= 1_000_000_000 && our_partition(entry).is_none(), "{entry}");
        }
        entries.extend(["1:1", "100:1", "*", "1000000005:7"].map(str::to_owned));
        assert_eq!(noted_rates(entries.iter()), rates);
    }
}
