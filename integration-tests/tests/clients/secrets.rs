//! Passwords, and values derived from them, appear nowhere: not in logs at any level, errors, metrics and dumps, nor in
//! the output of any command.

use std::collections::BTreeSet;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_integration_tests::broker::built;
use ottla_integration_tests::{Cluster, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use crate::proxy::Proxy;
use crate::tls::CertificateFiles;

/// Passwords of users in the configuration of brokers and coordinators. No five letters of a password form a word that
/// may be shown.
const BROKER: &str = "hush-brk-zr3f9kd72mvq";
const CAROL: &str = "hush-crl-ypl4e7vy26b";
const NODE: &str = "hush-nod-x81ncz05twju";
const ADMIN: &str = "hush-adm-wq6s2gm8rya";
/// Passwords of files with keys and certificates.
const KEY_STORE: &str = "hush-kst-oq5jv7wtd4z";
const TRUST_STORE: &str = "hush-tst-l2hx6gmc93n";
const KEY: &str = "hush-key-e5b8hx1ukzp0";
/// Alice's passwords: the first, its replacement, and a wrong one.
const FIRST: &str = "hush-1st-km3v7ya90ld";
const SECOND: &str = "hush-2nd-vb8jr2kf6xo";
const GUESS: &str = "hush-gss-ft4w1nb5ecq";
/// A password in settings that somebody tries to change.
const SETTING: &str = "hush-stt-n8cu2p9iz6h";

const PASSWORDS: [&str; 11] =
    [BROKER, CAROL, NODE, ADMIN, KEY_STORE, TRUST_STORE, KEY, FIRST, SECOND, GUESS, SETTING];

/// Fields of requests and of the metadata log that hold values derived from a password.
const DERIVED: [&str; 4] = ["Salt", "SaltedPassword", "StoredKey", "ServerKey"];

/// Commands that show users, settings or the cluster.
const READS: [&[&str]; 12] = [
    &["user", "list"],
    &["config", "describe", "broker", "1", "--all"],
    &["config", "describe", "broker", "all"],
    &["cluster"],
    &["cluster", "quorum"],
    &["cluster", "health"],
    &["health"],
    &["security", "check"],
    &["profile"],
    &["topic", "list"],
    &["group", "list"],
    &["config", "describe", "topic", "t", "--all"],
];

/// Everything that somebody might see, with each output in a file.
struct CapturedOutput {
    directory: TempDir,
    /// The file with the profile in use.
    profiles: String,
    count: usize,
}

impl CapturedOutput {
    fn keep(&mut self, name: &str, what: impl AsRef<[u8]>) {
        self.count += 1;
        let path = self.directory.path().join(format!("{:03}-{name}", self.count));
        std::fs::write(path, what).expect("a file");
    }

    /// Runs `ottla` with the most detailed log.
    fn ottla(&mut self, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
        let mut command = ottla(arguments);
        command.env("OTTLA_CONFIG", &self.profiles).env("RUST_LOG", "trace").envs(environment.to_vec());
        let output = command.output().expect("cargo build -p ottla makes it");
        // The name has only two arguments, as others may be secrets.
        let name = arguments.iter().take(2).copied().collect::<Vec<_>>().join("-");
        self.keep(&name, [&output.stdout[..], &output.stderr].concat());
        output
    }
}

fn ottla(arguments: &[&str]) -> Command {
    let mut command = Command::new(built("ottla"));
    command.args(arguments).env("OTTLA_CONFIG", "/dev/null").env_remove("OTTLA_BOOTSTRAP");
    command.stdin(Stdio::null());
    command
}

/// Starts nodes with a password of every kind, and with the most detailed logs.
fn started(files: &CertificateFiles) -> Cluster {
    let node = files.authority.host(&["localhost", "127.0.0.1"]);
    files.write("node.pem", &node.store());
    for (what, password, store) in [
        ("-in node.pem -certfile ca.pem", KEY_STORE, "keys.p12"),
        ("-nokeys -in ca.pem", TRUST_STORE, "trust.p12"),
    ] {
        files.openssl(&format!("pkcs12 -export {what} -passout pass:{password} -out {store}"));
    }
    let module = "PlainLoginModule required";
    let users =
        format!("{module} username=broker password={BROKER} user_broker={BROKER} user_carol={CAROL};");
    let mut cluster = Cluster::prepare(&[
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_SSL"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", &users),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        (
            "listener.name.controller.plain.sasl.jaas.config",
            &format!("{module} username=node password={NODE};"),
        ),
        ("ssl.keystore.location", &files.path("keys.p12")),
        ("ssl.keystore.password", KEY_STORE),
        ("ssl.truststore.location", &files.path("trust.p12")),
        ("ssl.truststore.password", TRUST_STORE),
        ("ssl.key.password", KEY),
        ("ottla.first.users", &format!("SCRAM-SHA-512=[name=admin,password={ADMIN}]")),
    ]);
    // openraft logs its entries only if it is named here.
    cluster.nodes().for_each(|node| node.environment("RUST_LOG", "trace,openraft=trace"));
    cluster.begin()
}

/// Gives alice passwords, logs in with right and wrong ones, and tries to put passwords into settings.
fn change_users_and_settings(shown: &mut CapturedOutput) {
    let mut run = |arguments: &[&str], environment: &[(&str, &str)], is_done: bool| {
        let output = shown.ottla(arguments, environment);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_done, "{:?}: {said}", &arguments[..1]);
    };
    let alice = |password| [("OTTLA_USER", "alice"), ("OTTLA_PASSWORD", password)];
    run(&["user", "create", "alice"], &[("OTTLA_NEW_PASSWORD", FIRST)], true);
    run(&["health", "--mechanism", "scram-sha-256"], &alice(FIRST), true);
    run(&["user", "password", "alice"], &[("OTTLA_NEW_PASSWORD", SECOND)], true);
    run(&["health", "--mechanism", "scram-sha-512"], &alice(SECOND), true);
    run(&["health", "--mechanism", "scram-sha-512"], &alice(GUESS), false);
    run(&["health", "--mechanism", "plain"], &alice(GUESS), false);
    run(&["topic", "create", "t"], &[], true);
    let store = format!("ssl.keystore.password={SETTING}");
    run(&["config", "set", "broker", "1", &store], &[], false);
    run(&["config", "set", "topic", "t", &store], &[], false);
    let login = format!("sasl.jaas.config=PlainLoginModule required user_eve={SETTING};");
    run(&["config", "set", "broker", "all", &login], &[], false);
}

/// Values derived from passwords, anywhere in dumped data.
fn derived(value: &Value) -> Vec<Vec<u8>> {
    let of_field = |(name, value): (&String, &Value)| match value {
        _ if !DERIVED.contains(&name.as_str()) => derived(value),
        Value::String(text) => vec![text.clone().into_bytes()],
        bytes => vec![BASE64.decode(bytes["base64"].as_str().expect("text or base64")).expect("base64")],
    };
    match value {
        Value::Object(fields) => fields.iter().flat_map(of_field).collect(),
        Value::Array(items) => items.iter().flat_map(derived).collect(),
        _ => Vec::new(),
    }
}

/// The forms in which bytes may be shown: as text, in hex, as numbers, and in base64 after other bytes.
fn forms(secret: &[u8]) -> Vec<String> {
    let joined = |form: fn(&u8) -> String, between: &str| {
        let each: Vec<String> = secret.iter().map(form).collect();
        each.join(between)
    };
    let hex = |byte: &u8| format!("{byte:02x}");
    let text = secret.escape_ascii().to_string();
    let mut forms = vec![text, joined(hex, ""), joined(hex, " "), joined(|byte| byte.to_string(), ", ")];
    for before in 0..3_usize {
        let bytes = [&[0; 3][..before], secret].concat();
        // Without the characters that also depend on the bytes around the secret.
        forms.push(BASE64.encode(&bytes)[(before * 8).div_ceil(6)..bytes.len() * 8 / 6].to_owned());
    }
    forms
}

/// The length of the pieces to search for: a line of a hex dump or a truncated value holds no more of a secret.
const PIECE_BYTES: usize = 16;

/// Searches a file or directory for the pieces that another file lists. Returns what `grep` finds.
fn grep(pieces: &str, place: &str) -> String {
    let mut grep = Command::new("grep");
    grep.args(["-r", "-a", "-o", "-F", "-m", "3", "-f", pieces, place]).env("LC_ALL", "C");
    let found = grep.output().expect("grep");
    let error = String::from_utf8_lossy(&found.stderr);
    assert!(matches!(found.status.code(), Some(0 | 1)), "{error}");
    String::from_utf8_lossy(&found.stdout).into_owned()
}

/// Writes a node's configuration file with a password for every sensitive setting. Returns its path.
fn settings(shown: &mut CapturedOutput, files: &CertificateFiles) -> String {
    // With logs this detailed, a broker on a busy machine may miss heartbeats, and not be listed for a while.
    let output = wait_until(Duration::from_secs(30), "broker 1 to be listed", || {
        let output = shown.ottla(&["config", "describe", "broker", "1", "--all", "--output", "json"], &[]);
        output.status.success().then_some(output)
    });
    let told = String::from_utf8(output.stdout).expect("JSON");
    let rows = told.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let untold = rows.filter(|row| row["is_sensitive"] == true);
    let lines = untold.map(|row| format!("{}={KEY}\n", row["key"].as_str().expect("a name")));
    files.write("server.properties", &lines.collect::<String>());
    files.path("server.properties")
}

/// Dumps a recorded session with logins and changes of users and settings, a configuration file, and the metadata logs,
/// in every format. Returns the output with `--show-secrets`.
fn dump(shown: &mut CapturedOutput, cluster: &Cluster, others: [String; 2]) -> String {
    let log = "__cluster_metadata-0/00000000000000000000.log";
    let logs = cluster.coordinators.iter().map(|node| node.directory().join(log).display().to_string());
    let mut open = String::new();
    for file in logs.chain(others) {
        for how in [&["--output", "json"][..], &["--hex"], &[]] {
            shown.ottla(&[&["dump", "file", &file][..], how].concat(), &[]);
        }
        let output = ottla(&["dump", "file", &file, "--output", "json", "--show-secrets"]).output();
        open += &String::from_utf8(output.expect("it ran before").stdout).expect("JSON");
    }
    open
}

#[test]
fn passwords_are_shown_nowhere() {
    let files = CertificateFiles::new();
    let mut cluster = started(&files);
    let session = files.path("session.frames");
    let proxy = Proxy::start(&cluster.brokers[0].address(), &["--record", &session]);
    let profile = format!(
        "default-profile = \"p\"\n[profiles.p]\nbootstrap = \"{}\"\nuser = \"carol\"\nmechanism = \"plain\"\npassword = \"{CAROL}\"\n",
        proxy.address
    );
    files.write("profiles.toml", &profile);
    let directory = tempfile::tempdir().expect("a directory");
    let mut shown = CapturedOutput { directory, profiles: files.path("profiles.toml"), count: 0 };
    change_users_and_settings(&mut shown);
    for (command, output) in READS.into_iter().flat_map(|command| [(command, "text"), (command, "json")]) {
        let said = shown.ottla(&[command, &["--output", output][..]].concat(), &[]);
        // Checks may find something to report.
        assert!(matches!(said.status.code(), Some(0 | 1)), "{}", String::from_utf8_lossy(&said.stderr));
    }
    let settings = settings(&mut shown, &files);
    let frames: Vec<String> = proxy.stop().iter().map(Value::to_string).collect();
    shown.keep("proxy", frames.join("\n"));

    let open = dump(&mut shown, &cluster, [session, settings]);
    assert!(open.contains(CAROL) && open.contains(SETTING), "the session was not recorded");
    assert!(open.contains(KEY), "brokers tell everything");
    let rows = open.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    let derived: Vec<Vec<u8>> = rows.flat_map(|row: Value| derived(&row)).collect();
    // Alice was given four credentials, and the first user has one.
    assert!(derived.len() >= 4 * 2 + 5 * 3, "{} salts and keys", derived.len());
    let passwords = PASSWORDS.iter().map(|password| password.as_bytes().to_vec());
    let forms: Vec<String> = passwords.chain(derived).flat_map(|secret| forms(&secret)).collect();
    let pieces: BTreeSet<&str> = forms
        .iter()
        .flat_map(|form| (PIECE_BYTES..=form.len()).map(|end| &form[end - PIECE_BYTES..end]))
        .collect();
    files.write("pieces", &Vec::from_iter(pieces).join("\n"));
    files.write("open.json", &open);
    assert_ne!(grep(&files.path("pieces"), &files.path("open.json")), "", "what is looked for can be found");

    for (node, detail) in
        [(&cluster.coordinators[0], "openraft::"), (&cluster.brokers[0], "connection ended")]
    {
        assert!(node.log_text().contains(detail), "{} does not log all that it can", node.name);
    }
    for node in cluster.nodes() {
        shown.keep(&node.name, node.log_text());
        shown.keep(&format!("{}-metrics", node.name), node.metrics());
    }
    assert_eq!(grep(&files.path("pieces"), &shown.directory.path().display().to_string()), "");
}
