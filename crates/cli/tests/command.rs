//! The `ottla` binary, used as people and scripts use it.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on ends")]

mod mock_cluster;
mod msk;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

fn run(args: &[&str], input: &str) -> Output {
    let mut child = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")))
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A command that reads no input may have ended already.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    child.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn fixture(path: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../protocol/tests/fixtures").join(path);
    path.to_str().unwrap().to_owned()
}

/// ApiVersions 0 without a client id.
const REQUEST: &str = "0012 0000 00000007 ffff";

#[test]
fn hex_is_a_request_a_response_or_a_record() {
    let request = run(&["dump", "hex", "--output", "json"], REQUEST);
    assert!(request.status.success());
    let row: Value = serde_json::from_slice(&request.stdout).unwrap();
    assert_eq!((&row["api"], &row["correlation_id"]), (&"ApiVersions".into(), &7.into()));

    let response = run(&["dump", "hex", "--response-to", "apiversions:0"], "00000007 0000 00000000");
    assert!(response.status.success());
    assert!(text(&response.stdout).contains("ApiKeys: []ApiVersion, 0 elements"));

    let value = run(&["dump", "hex", "--as", "EndTxnMarker:0"], "00000005");
    assert!(text(&value.stdout).contains("CoordinatorEpoch: int32 = 5"));

    let help = text(&run(&["dump", "hex", "--help"], "").stdout);
    let example =
        help.lines().find_map(|line| line.trim().strip_prefix("echo ")?.strip_suffix(" | ottla dump hex"));
    let shown = run(&["dump", "hex"], example.unwrap());
    assert!(shown.status.success(), "{}", text(&shown.stdout));
}

#[test]
fn exit_codes_tell_damage_from_misuse() {
    let cut = run(&["dump", "hex"], "0012 0000 0000");
    assert_eq!(cut.status.code(), Some(1));
    let said = text(&cut.stdout);
    assert!(said.contains("error: header.CorrelationId at byte 4: 2 more bytes are needed"), "{said}");
    let misused = [
        (vec!["dump", "hex"], "zz", "line 1 is not hex from \"zz\" on: write each byte as two digits"),
        (vec!["dump", "hex", "--as", "Nothing:0"], "", "--as Nothing:0: expected records, or NAME:VERSION"),
        (
            vec!["dump", "file", "/nowhere/0.log"],
            "",
            "/nowhere/0.log: specify a file that exists and can be read: No such file",
        ),
        (
            vec!["dump", "file", "/nowhere/0"],
            "",
            "/nowhere/0: specify a file that exists and can be read: No",
        ),
        (vec!["dump", "file", "src"], "", "src: specify a file that exists and can be read: is a directory"),
        (vec!["dump", "file", "Cargo.toml"], "", "Cargo.toml: cannot infer the file type from its name"),
        (vec!["dump", "file", "a.log", "--as", "nope"], "", "no such kind; use one of segment, offsets"),
        (
            vec!["dump", "file", "a.log", "--api", "Nope"],
            "",
            "--api Nope: there is no such API; docs/protocol lists",
        ),
        (vec!["dump", "file", "a.log", "--error", "Nope"], "", "there is no such error; use an error name"),
        (vec!["dump", "pcap", "/nowhere/a.pcap"], "", "/nowhere/a.pcap: specify a file that exists"),
        (vec!["dump", "pcap", "Cargo.toml"], "", "Cargo.toml: neither pcap nor pcapng: `tcpdump -w FILE`"),
        (vec!["dump", "proxy", "--record", "/nowhere/a"], "", "--record /nowhere/a: specify a writable file"),
        (vec!["dump", "proxy", "--listen", "127.0.0.1:99999"], "", "cannot listen on 127.0.0.1:99999"),
        (vec!["dump", "proxy", "--ca", "/nowhere/ca"], "", "TLS: cannot read /nowhere/ca"),
        (
            vec!["dump", "proxy", "--listen-certificate", "Cargo.toml"],
            "",
            "Cargo.toml: there is no private key",
        ),
        (vec!["dump", "proxy", "--listen-ca", "Cargo.toml"], "", "--listen-ca requires --listen-certificate"),
        (vec!["health", "--bootstrap", "localhost"], "", "\"localhost\" is not an address: give host:port"),
        (vec!["health", "--bootstrap", "PLAINTEXT://b"], "", "\"b\" is not an address: give host:port"),
        (vec!["health", "--command-config", "/nowhere/c"], "", "/nowhere/c: specify a file that exists"),
        (vec!["health", "--user", "u", "--password-file", "/nowhere/p"], "", "/nowhere/p: specify a file"),
        (vec!["health", "--user", "u", "--password-file", "/dev/null"], "", "the file contains no password"),
        (vec!["man", "--directory", "/dev/null/man"], "", "/dev/null/man: specify a writable directory"),
    ];
    for (args, input, why) in misused {
        let output = run(&args, input);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        let said = text(&output.stderr);
        assert!(said.starts_with("ottla: ") && said.contains(why), "{args:?}: {said}");
        assert_eq!(said.lines().count(), 1, "{said}");
    }
}

#[test]
fn files_are_shown_and_filtered() {
    let session = fixture("sessions/kcat.frames");
    let args = ["dump", "file", &session, "--output", "json"];
    let all = text(&run(&args, "").stdout);
    assert_eq!(all.lines().count(), 116);
    let lines = |more: &[&str]| text(&run(&[&args[..3], more].concat(), "").stdout).lines().count();
    assert_eq!(lines(&[]), 1 + all.matches(r#""direction":"request""#).count());
    assert!(lines(&["--fields"]) > 1000);
    let some = text(&run(&[&args[..], &["--api", "metadata", "--api", "1"]].concat(), "").stdout);
    let keys: std::collections::BTreeSet<_> = some
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["api_key"].as_i64().unwrap())
        .collect();
    assert_eq!(keys.into_iter().collect::<Vec<_>>(), [1, 3]);

    let segment = fixture("records/logappend-0/00000000000000000000.log");
    let output = run(&["dump", "file", &segment, "--output", "json"], "");
    assert!(output.status.success());
    assert_eq!(text(&output.stdout).lines().count(), 60);
    let output = run(&["dump", "file", "src", &segment, "tests", "--output", "json"], "");
    assert_eq!(output.status.code(), Some(2));
    assert_eq!((text(&output.stdout).lines().count(), text(&output.stderr).lines().count()), (60, 2));
}

#[test]
fn what_the_proxy_records_is_for_its_owner_alone() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("session.frames");
    std::fs::write(&path, "of an earlier session").unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
    let mut proxy = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")))
        .args(["dump", "proxy", "--listen", "127.0.0.1:0", "--record", path.to_str().unwrap()])
        .args(["--bootstrap", "first:9092,second:9092"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = String::new();
    BufReader::new(proxy.stderr.take().unwrap()).read_line(&mut said).unwrap();
    let metadata = std::fs::metadata(&path).unwrap();
    proxy.kill().unwrap();
    proxy.wait().unwrap();
    assert_eq!((metadata.permissions().mode() & 0o777, metadata.len()), (0o600, 0), "{said}");
    assert!(said.ends_with(" forwards to first:9092\n"), "{said}");
}

#[test]
fn a_proxy_that_cannot_reach_the_broker_says_so() {
    let mut proxy = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")))
        .args(["dump", "proxy", "--listen", "127.0.0.1:0", "--upstream", "127.0.0.1:1", "--output", "json"])
        .env_remove("RUST_LOG")
        .env_remove("NO_COLOR")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stderr = BufReader::new(proxy.stderr.take().unwrap());
    let mut said = String::new();
    stderr.read_line(&mut said).unwrap();
    let mut client = TcpStream::connect(said.split(' ').nth(1).unwrap()).unwrap();
    assert_eq!(client.read(&mut [0]).unwrap(), 0, "the client is let go");
    proxy.kill().unwrap();
    proxy.wait().unwrap();
    stderr.read_to_string(&mut said).unwrap();
    assert!(said.contains("cannot connect to the broker") && !said.contains('\u{1b}'), "{said:?}");
}

#[test]
fn whoever_reads_may_stop_early() {
    let session = fixture("sessions/librdkafka.frames");
    let mut child = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")))
        .args(["dump", "file", &session, "--hex"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(text(&output.stderr), "");
}

#[test]
fn every_subcommand_has_help_a_completion_and_a_manual_page() {
    let commands = [
        "topic",
        "produce",
        "consume",
        "group",
        "config",
        "cluster",
        "user",
        "acl",
        "quota",
        "fault",
        "security",
        "bench",
        "health",
        "doctor",
        "dump",
        "profile",
        "transaction",
        "schema",
        "migrate",
        "backup",
        "restore",
    ];
    let script = text(&run(&["completions", "bash"], "").stdout);
    let directory = tempfile::tempdir().unwrap();
    let pages = run(&["man", "--directory", directory.path().to_str().unwrap()], "");
    assert!(pages.status.success());
    for command in commands {
        let help = run(&[command, "--help"], "");
        assert!(help.status.success() && text(&help.stdout).contains("--bootstrap"), "{command}");
        assert!(
            script.contains(&format!("ottla__subcmd__{command}"))
                || script.contains(&format!("ottla__{command}")),
            "{command}"
        );
        let page = std::fs::read_to_string(directory.path().join(format!("ottla-{command}.1"))).unwrap();
        assert!(page.contains(&format!("ottla-{command}")), "{command}");
    }
    for shell in ["zsh", "fish", "powershell", "elvish"] {
        assert!(run(&["completions", shell], "").stdout.len() > 1000, "{shell}");
    }
}

#[test]
fn help_of_subcommands_only_points_to_connection_options() {
    let lists_them = |page: &str| page.contains("--oauth-scope") && page.contains("--registry-ca");
    for line in [
        "consume --help",
        "topic create -h",
        "help topic create",
        "topics --create --help",
        "topic",
        "--tls top --help",
    ] {
        let output = run(&Vec::from_iter(line.split(' ')), "");
        let help = text(&[output.stdout, output.stderr].concat());
        assert!(help.contains("--bootstrap") && help.contains("`ottla --help`"), "{line}: {help}");
        assert!(!help.contains("--oauth-scope") && !help.contains("--registry-ca"), "{line}: {help}");
    }
    assert!(lists_them(&text(&run(&["--help"], "").stdout)));

    let script = text(&run(&["completions", "bash"], "").stdout);
    assert!(lists_them(script.lines().find(|line| line.contains("--kcat-format")).unwrap()));
    let directory = tempfile::tempdir().unwrap();
    run(&["man", "--directory", directory.path().to_str().unwrap()], "");
    let page = std::fs::read_to_string(directory.path().join("ottla-consume.1")).unwrap();
    assert!(lists_them(&page.replace("\\-", "-")), "{page}");
}

#[test]
fn the_command_reference_is_current() {
    let output = run(&["man", "--markdown"], "");
    assert!(output.status.success(), "{}", text(&output.stderr));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
    assert!(std::fs::read(path).unwrap() == output.stdout, "run `make gen`");
}

#[test]
fn profiles_come_from_a_file_and_are_shown() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.toml");
    let shown = |file: &str| {
        std::fs::write(&path, file).unwrap();
        let mut command = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")));
        command.args(["profile", "--output", "json"]).env("OTTLA_CONFIG", &path);
        command.env_remove("OTTLA_PROFILE").output().unwrap()
    };
    let good = shown("default-profile = \"p\"\n[profiles.p]\nbootstrap = \"x:1\"\n");
    let row: Value = serde_json::from_slice(&good.stdout).unwrap();
    assert_eq!((&row["profile"], &row["bootstrap"]), (&"p".into(), &"x:1".into()));
    assert_eq!(row["is_default"], true);
    let bad = shown("[profiles.p]\nbootstap = \"x:1\"\n");
    assert_eq!(bad.status.code(), Some(2));
    assert!(text(&bad.stderr).contains("line 2: unknown field `bootstap`"), "{}", text(&bad.stderr));
    let secret = shown("[profiles.p]\npassword = 8150815\n");
    assert!(text(&secret.stderr).contains("line 2: write NAME = "), "{}", text(&secret.stderr));
    assert!(!text(&secret.stderr).contains("8150815"), "{}", text(&secret.stderr));
}

/// The time at which the mock leader answers, in milliseconds since 1970.
const NOW: i64 = 1_800_000_000_000;

#[test]
fn a_cluster_is_well_only_while_most_voters_follow_a_leader() {
    let led = mock_cluster::start([NOW - 300, NOW, -1]);
    // If the first address does not respond, there is time to try another.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let health = run(&["health", "-b", &format!("{},{led}", silent.local_addr().unwrap())], "");
    assert!(health.status.success());
    assert!(
        text(&health.stdout).starts_with("healthy: brokers 2, controller 2, "),
        "{}",
        text(&health.stdout)
    );
    let brokers = text(&run(&["cluster", "-b", &led, "--output", "json"], "").stdout);
    let brokers = brokers.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(brokers.map(|row| row["is_controller"] == true).collect::<Vec<_>>(), [false, true]);

    let left = mock_cluster::start([NOW - 60_000, NOW, -1]);
    let health = run(&["health", "-b", &left], "");
    assert_eq!(health.status.code(), Some(1));
    let said = text(&health.stdout);
    assert!(said.starts_with("unhealthy: brokers 2, controller none, "), "{said}");
    let quorum = run(&["cluster", "quorum", "-b", &left], "");
    assert_eq!(quorum.status.code(), Some(1));
    let said = text(&quorum.stdout);
    assert!(said.contains("no leader") && said.matches("leader").count() == 1, "{said}");
}

#[test]
fn partitions_under_min_isr_are_named_and_still_count_as_under_replicated() {
    let cluster = mock_cluster::start_with_topic([NOW; 3], &[&[1, 2, 3], &[1, 2], &[1]]);
    let fields = |command: &[&str], names: [&str; 3]| -> Vec<String> {
        let output = run(&[command, &["-b", &cluster, "--output", "json"]].concat(), "");
        assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
        let row = |line: &str| serde_json::from_str::<Value>(line).unwrap();
        text(&output.stdout)
            .lines()
            .map(|line| names.map(|name| row(line)[name].to_string()).join(" "))
            .collect()
    };
    assert_eq!(fields(&["health"], ["is_healthy", "under_replicated", "under_min_isr"]), ["false 2 1"]);
    assert!(
        text(&run(&["health", "-b", &cluster], "").stdout).ends_with(", writes refused in 1 partition\n")
    );
    assert_eq!(
        fields(&["cluster", "health"], ["trouble", "min_isr", "is_under_min_isr"]),
        [r#""under-replicated" 2 false"#, r#""under-replicated" 2 true"#]
    );
}

#[test]
fn doctor_finds_a_wrong_clock_and_brokers_that_share_an_address() {
    let cluster = mock_cluster::start([1_000_000_000_000; 3]);
    let output = run(&["doctor", "-b", &cluster, "--timeout", "20s"], "");
    let said = text(&output.stdout);
    assert_eq!(output.status.code(), Some(4), "{said}");
    assert!(said.contains("where clients also look for broker 2"), "{said}");
    assert!(said.contains("behind this machine's") && said.contains("controller time 2001-09-09"), "{said}");
}

#[test]
fn what_goes_wrong_with_one_name_does_not_keep_the_others() {
    let cluster = mock_cluster::start([NOW; 3]);
    let output = run(&["topic", "delete", "nope", "a", "nope", "b", "-b", &cluster], "");
    assert_eq!(output.status.code(), Some(3));
    assert_eq!(text(&output.stdout), "topic a: deleted\ntopic b: deleted\n");
    // A name that is repeated counts once.
    assert_eq!(text(&output.stderr).matches("ottla: topic nope: UNKNOWN_TOPIC_OR_PARTITION").count(), 1);
    let output = run(&["user", "delete", "bob", "alice", "-b", &cluster], "");
    assert_eq!((output.status.code(), &text(&output.stdout)[..]), (Some(3), "user alice: deleted\n"));
}

#[test]
fn a_key_that_no_topic_has_is_not_unset() {
    let cluster = mock_cluster::start([NOW; 3]);
    let unset = |arguments: &[&str]| run(&[arguments, &["-b", &cluster]].concat(), "");
    for arguments in [
        &["topic", "alter", "t", "--unset", "retentionms"][..],
        &["config", "unset", "topic", "t", "retention.ms", "retentionms"],
    ] {
        let output = unset(arguments);
        assert_eq!(output.status.code(), Some(3), "{arguments:?}");
        let said = text(&output.stderr);
        assert!(said.contains("topic t has no key retentionms: "), "{said}");
    }
    assert!(unset(&["topic", "alter", "t", "--unset", "retention.ms"]).status.success());
}

#[test]
fn against_kafka_only_the_disks_are_priced() {
    let cluster = mock_cluster::start_with_topic([NOW; 3], &[&[1, 2, 3]]);
    let output = run(&["cost", "-b", &cluster], "");
    let (table, remarks) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "{remarks}");
    assert!(table.contains("only storage is priced") && !table.contains("Bytes a second"), "{table}");
    assert!(remarks.contains("only Ottla's brokers count them"), "{remarks}");
}

#[test]
fn a_password_that_stays_is_told() {
    let cluster = mock_cluster::start([NOW; 3]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    std::fs::write(&path, "looking glass").unwrap();
    let file = ["--new-password-file", path.to_str().unwrap(), "-b", &cluster];
    let said =
        |more: &[&str]| text(&run(&[&["user", "password", "alice"][..], &file, more].concat(), "").stdout);
    let both = "user alice: has a new password; authenticates with SCRAM-SHA-256 or SCRAM-SHA-512\n";
    assert_eq!(said(&[]), both);
    let one = "authenticates with SCRAM-SHA-256, and with SCRAM-SHA-512 with the old password\n";
    assert!(said(&["--only", "scram-sha-256"]).ends_with(one));
}

#[test]
fn an_offline_directory_is_named() {
    let health = run(&["cluster", "health", "-b", &mock_cluster::start([NOW; 3])], "");
    let line = |id| {
        format!("broker {id}: the log directory /b  [2J is offline after a storage error: check its disk\n")
    };
    assert_eq!((health.status.code(), text(&health.stderr)), (Some(1), line(1) + &line(2)));
}

/// As PowerShell's `>` saves it.
fn of_windows(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}\n\n").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn files_from_windows_and_habits_of_shells_are_understood() {
    let home = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| std::fs::write(home.path().join(name), of_windows(text)).unwrap();
    let ottla = |args: &[&str]| {
        let mut command = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")));
        command.args(args).env_clear().env("HOME", home.path());
        command.env("OTTLA_CONFIG", "\"~/c.toml\"").env("OTTLA_PROFILE", "p # mine\r");
        command
    };
    let cluster = mock_cluster::start([NOW; 3]);
    save("c.toml", "[profiles.p]\nbootstrap = \"nowhere\"\ncommand-config = \"~/c.properties\" # Kafka's");
    save("c.properties", &format!("bootstrap.servers=\"{cluster}\" # test\nacks=all\nsecurity.protocl=SSL"));
    let output = ottla(&["topic", "delete", "a"])
        .env("OTTLA_PASWORD", "hush")
        .env("OTTLA_USERNAME", "u")
        .output()
        .unwrap();
    let said = text(&output.stderr);
    assert_eq!(text(&output.stdout), "topic a: deleted\n", "{said}");
    for (name, meant) in [
        ("OTTLA_PASWORD", "OTTLA_PASSWORD"),
        ("OTTLA_USERNAME", "OTTLA_USER"),
        ("security.protocl", "security.protocol"),
    ] {
        assert!(said.contains(&format!("{name} is ignored: did you mean {meant}?")), "{said}");
    }
    assert!(said.lines().count() == 3 && !said.contains("hush"), "{said}");

    save("hex", REQUEST);
    let hex = ottla(&["dump", "hex"]).stdin(std::fs::File::open(home.path().join("hex")).unwrap()).output();
    assert_eq!(text(&hex.unwrap().stdout), text(&run(&["dump", "hex"], REQUEST).stdout));

    for (line, meant) in [("password_file = \"a\"", "password-file"), ("mechanism = \"PLAIN\"", "plain")] {
        save("c.toml", &format!("[profiles.p]\n{line}"));
        let said = text(&ottla(&["profile"]).output().unwrap().stderr);
        assert!(said.ends_with(&format!("did you mean `{meant}`?\n")), "{said}");
    }
}

#[test]
fn keys_of_a_client_file_are_obeyed_refused_or_named() {
    let (cluster, file) = (mock_cluster::start([NOW; 3]), tempfile::NamedTempFile::new().unwrap());
    let delete = |more: &str, options: &[&str]| {
        std::fs::write(&file, format!("metadata.broker.list=PLAINTEXT://{cluster}\r{more}\r")).unwrap();
        let command = ["topic", "delete", "a", "--command-config", file.path().to_str().unwrap()];
        let output = run(&[&command, options].concat(), "");
        (output.status.code().unwrap(), text(&output.stderr))
    };
    assert_eq!(delete("enable.ssl.certificate.verification=true", &[]), (0, String::new()));
    for (more, options, code, said) in [
        ("enable.ssl.certificate.verification=false", &[][..], 0, "verification is not obeyed"),
        ("ssl.ca.location=ca.pem", &[], 0, "ssl.ca.location has no effect"),
        ("ssl.ca.location=/nowhere/ca.pem", &["--tls"], 2, "cannot read /nowhere/ca.pem"),
        ("security.protocol=SSL\rssl.crl.location=a", &[], 2, "ssl.crl.location: this client does not"),
    ] {
        let (ended, errors) = delete(more, options);
        assert!(ended == code && errors.contains(said), "{more}: {ended}, {errors}");
    }
}

#[tokio::test]
async fn a_broker_that_does_not_describe_its_settings_is_not_asked_again() {
    use ottla_client_sdk::{Client, Error, Resource};

    let client = Client::connect(&mock_cluster::start([0; 3])).await.unwrap();
    let error = client.admin().describe_configs(&Resource::Broker(2)).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
}
