//! The console in Chromium: that of a broker with defaults, that of one with logins and rights, and `ottla console`.

use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::broker::{built, free_port};
use ottla_integration_tests::program::Program;
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, clients};
use ottla_test_support::InTime as _;

/// For the address of a console, and for each step of the script.
const LINE_MAX: Duration = Duration::from_secs(180);
const USERS: &str = "PlainLoginModule required username=\"admin\" password=\"admin-secret\" \
    user_admin=\"admin-secret\" user_alice=\"alice-secret\";";

/// A broker, and the addresses of its console and its registry.
fn start(options: BrokerOptions) -> (Broker, String, String) {
    let [http, registry] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let options = options.set("ottla.http.listener", &http).set("ottla.registry.listener", &registry);
    let broker = options.set("group.initial.rebalance.delay.ms", 0).start();
    (broker, format!("http://{http}/console/"), format!("http://{registry}"))
}

/// `ottla console`, and the address that it prints.
fn serve(broker: &Broker, options: &[&str]) -> (Program, String) {
    let mut command = Command::new(built("ottla"));
    command.args(["--bootstrap", &broker.bootstrap(), "console", "--listen", "127.0.0.1:0"]).args(options);
    let program = Program::start(command.env("OTTLA_CONFIG", "/dev/null"));
    let address = program.lines.recv_timeout(LINE_MAX).in_time("the address of the console");
    (program, address)
}

#[test]
fn the_console_works_in_a_browser() {
    let (open, open_console, registry) = start(BrokerOptions::default());
    let (anonymous, logins) = (free_port(), free_port());
    let (_secured, secured_console, secured_registry) = start(
        BrokerOptions::default()
            .port(anonymous)
            .set(
                "listeners",
                format!("PLAINTEXT://127.0.0.1:{anonymous},SASL_PLAINTEXT://127.0.0.1:{logins}"),
            )
            .set("sasl.enabled.mechanisms", "PLAIN")
            .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS)
            .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .set("super.users", "User:admin")
            .set("ottla.audit.topic.enable", true)
            .set("ottla.console.listener", "SASL_PLAINTEXT"),
    );
    let (_command, command_console) = serve(&open, &[]);
    let (_read_only, read_only_console) = serve(&open, &["--read-only", "--registry", &registry]);

    let mut script = clients::python_command("console.py");
    script.args([open.bootstrap(), open_console, secured_console, command_console, read_only_console]);
    script.args([registry, secured_registry]).arg(built("ottla"));
    let script = Program::start(&mut script);
    let steps: Vec<String> = std::iter::from_fn(|| script.lines.recv_timeout(LINE_MAX).ok()).collect();
    assert_eq!(steps.last().map(String::as_str), Some("all checks hold"), "{steps:#?}");
}

#[test]
fn the_console_shows_the_present_state_while_nodes_are_down() {
    let mut cluster =
        Cluster::combined(&[("broker.session.timeout.ms", "3000"), ("broker.heartbeat.interval.ms", "500")]);
    let mut script = clients::python_command("console_faults.py");
    let mut script = Program::start(script.arg(cluster.bootstrap()).arg(built("ottla")));
    let mut steps = Vec::new();
    while let Ok(line) = script.lines.recv_timeout(LINE_MAX) {
        if let Some((action, id)) = line.split_once(' ')
            && let Ok(id) = id.parse::<usize>()
        {
            let broker = &mut cluster.brokers[id - 1];
            if action == "kill" {
                broker.kill();
            } else {
                broker.start();
                broker.wait_ready();
            }
            script.write_line("done");
        }
        steps.push(line);
    }
    assert_eq!(steps.last().map(String::as_str), Some("all checks hold"), "{steps:#?}");
}
