//! The command and the brokers of a replicated target are killed at random moments, while the source is written.

use std::time::{Duration, SystemTime};

use ottla_integration_tests::random::Rng;
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::{Cluster, Node};

use super::logs::{assert_same, committed};
use super::writers::{Transactions, Writer, await_markers};
use super::{Running, SMALL, broker, ottla, positions, produce};

const TOPICS: [&str; 3] = ["bulk", "left", "right"];
const KILLS_WHILE_FOLLOWING: usize = 12;
const KILLS_WHILE_FINISHING: usize = 4;
/// The exit code of a command that has not reached a cluster in time.
const UNREACHED: i32 = 4;

fn pause(rng: &mut Rng, millis_max: usize) {
    let_pass(Duration::from_millis(rng.below(millis_max) as u64));
}

/// Kills one broker, or now and then all, and starts them again.
fn kill_brokers(rng: &mut Rng, target: &mut Cluster) {
    let chosen = rng.below(target.brokers.len() + 1);
    let victims = if chosen < target.brokers.len() { chosen..chosen + 1 } else { 0..chosen };
    eprintln!("killing the brokers at {victims:?}");
    let victims = &mut target.brokers[victims];
    victims.iter_mut().for_each(Node::kill);
    victims.iter_mut().for_each(Node::start);
    victims.iter_mut().for_each(Node::wait_ready);
}

#[test]
fn whatever_is_killed_both_sides_end_with_the_same_records() {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let seed = std::env::var("OTTLA_SEED").map_or(now, |text| text.parse().expect("a number"));
    eprintln!("OTTLA_SEED={seed}");
    let mut rng = Rng(seed);
    let source = broker(&[]);
    let prompt = [("broker.session.timeout.ms", "3000"), ("broker.heartbeat.interval.ms", "500")];
    let mut target = Cluster::combined(&[&SMALL[..], &prompt].concat());
    ottla(&source, "topic create bulk left right --partitions 2");
    ottla(&target, "topic create bulk left right --partitions 2 --replicas 3");
    produce(&source, "bulk", &format!("{:1000}\n", "bulk").repeat(8000));
    let writers = [Writer::librdkafka(&source), Writer::sdk(&source)];

    // The rate keeps the first runs in the middle of the bulk.
    let follow = |target: &Cluster| Running::start(&source, target, "--follow --rate 2MiB");
    let mut follower = follow(&target);
    for _ in 0..KILLS_WHILE_FOLLOWING {
        pause(&mut rng, 1000);
        let status = follower.0.status();
        assert!(status.is_none_or(|it| it.code() == Some(UNREACHED)), "{status:?}");
        if rng.below(2) == 0 || status.is_some() {
            eprintln!("killing the command");
            drop(follower);
            follower = follow(&target);
            // It first waits for the heartbeats of the killed one to stay away.
            follower.await_progress("the takeover", |row| row["stage"] == "following");
        } else {
            kill_brokers(&mut rng, &mut target);
        }
    }
    for writer in writers {
        writer.await_more(4);
        writer.stop();
    }
    await_markers(&source);
    ottla(&source, "group reset readers --topic left --topic right --to -3");
    drop(follower);
    for _ in 0..KILLS_WHILE_FINISHING {
        let _finisher = Running::start(&source, &target, "--finish");
        // It watches the source for a second before it takes over, and for another before it opens the topics.
        pause(&mut rng, 2500);
        if rng.below(3) == 0 {
            kill_brokers(&mut rng, &mut target);
        }
    }
    target.brokers.iter().for_each(Node::wait_in_sync);
    Running::start(&source, &target, "--finish").await_success();
    TOPICS.iter().for_each(|topic| assert_same(&source, &target, topic));
    assert_eq!(positions(&source, "readers"), positions(&target, "readers"));

    // Followers have it all, too. The new producer has the id of one whose batches were copied, and begins anew.
    target.brokers[0].stop();
    TOPICS.iter().for_each(|topic| assert_same(&source, &target, topic));
    let producer = Transactions::start(&target, "later");
    producer.begin();
    producer.write("left", 1, "later");
    producer.commit();
    await_markers(&target);
    let (before, mut after) = (committed(&source, "left"), committed(&target, "left"));
    assert_eq!(after.pop().expect("records")["value"], "later");
    assert!(before == after, "the committed records differ");
}
