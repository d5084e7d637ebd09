//! The schema registry while brokers are killed.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::{Cluster, http, wait_until};
use serde_json::{Value, json};

const WAIT: Duration = Duration::from_secs(60);
/// Between two failures, at each broker that runs.
const REGISTRATIONS: usize = 5;

/// Ends the writers, also if the test fails.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// `None` if the broker is down or cannot answer now.
fn ask(port: u16, method: &str, path: &str, body: &str) -> Option<Value> {
    let (status, text) = http::send(port, method, path, body).ok().filter(|(status, _)| *status < 500)?;
    assert_eq!(status, 200, "{method} {path}: {text}");
    serde_json::from_str(&text).ok()
}

fn check(port: u16, id: i64, schema: &str) -> Option<()> {
    let found = ask(port, "GET", &format!("/schemas/ids/{id}"), "")?;
    assert_eq!(found["schema"], schema, "id {id}");
    Some(())
}

#[test]
fn while_brokers_are_killed_no_id_has_two_schemas_and_each_is_known_everywhere() {
    let mut cluster = Cluster::prepare(&[]);
    let ports = [free_port(), free_port(), free_port()];
    for (broker, port) in cluster.brokers.iter_mut().zip(ports) {
        broker.set(&format!("ottla.registry.listener=127.0.0.1:{port}"));
    }
    let mut cluster = cluster.begin();
    // By id: the schema, and the broker that has given it.
    let (given, is_done) = (Mutex::new(BTreeMap::<i64, (String, usize)>::new()), AtomicBool::new(false));
    let counts = || {
        [0, 1, 2].map(|at| given.lock().expect("no writer fails").values().filter(|it| it.1 == at).count())
    };
    let register = |at: usize| {
        for number in 0.. {
            let schema = format!(r#"{{"type":"fixed","name":"F{at}_{number}","size":1}}"#);
            let (path, body) =
                (format!("/subjects/s{at}-{number}/versions"), json!({"schema": schema}).to_string());
            let attempt = || {
                if is_done.load(Ordering::Relaxed) {
                    Some(None)
                } else {
                    ask(ports[at], "POST", &path, &body).map(Some)
                }
            };
            let Some(answer) = wait_until(2 * WAIT, "a registration", attempt) else { return };
            let id = answer["id"].as_i64().expect("an id");
            let before = given.lock().expect("no writer fails").insert(id, (schema.clone(), at));
            assert_eq!(before, None, "id {id} was given again, to {schema}");
            check(ports[(at + 1) % 3], id, &schema);
        }
    };
    let wait_for_progress = |without: Option<usize>| {
        let before = counts();
        let is_enough =
            |now: [usize; 3]| (0..3).all(|at| Some(at) == without || now[at] >= before[at] + REGISTRATIONS);
        wait_until(WAIT, "registrations at each broker", || is_enough(counts()).then_some(()));
    };
    let began = Instant::now();
    std::thread::scope(|scope| {
        let _done = Done(&is_done);
        for at in 0..3 {
            scope.spawn(move || register(at));
        }
        // One of them leads when it is killed.
        for (at, broker) in cluster.brokers.iter_mut().enumerate() {
            wait_for_progress(None);
            broker.kill();
            wait_for_progress(Some(at));
            broker.start();
            broker.wait_ready();
            broker.wait_in_sync();
        }
    });
    let given = given.into_inner().expect("no writer fails");
    for port in ports {
        for (id, (schema, _)) in &given {
            wait_until(WAIT, "a schema", || check(port, *id, schema));
        }
    }
    println!("{} ids in {:?}", given.len(), began.elapsed());
}
