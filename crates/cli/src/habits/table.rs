//! The words of Kafka's scripts, rpk and kcat. One is translated only if ours does the same; otherwise the user is told what to say.

use super::Meaning::{self, Differs, Flag, Renamed, Subject, Switch, Value};
use super::{Line, Word, Words, flag, option};

/// Their subcommands, each behind our words for what comes before it, and ours.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("-C", "consume"),
    ("-P", "produce"),
    ("console-consumer", "consume"),
    ("console-producer", "produce"),
    ("topics", "topic"),
    ("topic consume", "consume"),
    ("topic produce", "produce"),
    ("topic ls", "topic list"),
    ("topic info", "topic describe"),
    ("topic add-partitions", "topic alter"),
    ("topic alter-config", "topic alter"),
    ("topic trim-prefix", "topic purge"),
    ("topic --list", "topic list"),
    ("topic --create", "topic create"),
    ("topic --describe", "topic describe"),
    ("topic --alter", "topic alter"),
    ("topic --delete", "topic delete"),
    ("groups", "group"),
    ("consumer-groups", "group"),
    ("group ls", "group list"),
    ("group seek", "group reset"),
    ("group reset-offsets", "group reset"),
    ("group --list", "group list"),
    ("group --describe", "group describe"),
    ("group --delete", "group delete"),
    ("group --delete-offsets", "group delete-offsets"),
    ("group --reset-offsets", "group reset"),
    ("schemas", "schema"),
    ("schema ls", "schema list"),
    ("schema create", "schema register"),
    ("configs", "config"),
    ("config get", "config describe"),
    ("config --describe", "config describe"),
    // Or `config unset`, by its options.
    ("config --alter", "config set"),
    ("acls", "acl"),
    ("acl create", "acl add"),
    ("acl delete", "acl remove"),
    ("acl --add", "acl add"),
    ("acl --list", "acl list"),
    ("acl user", "user"),
    ("security acl", "acl"),
    ("security user", "user"),
    ("user update", "user password"),
    ("cluster info", "cluster brokers"),
    ("cluster metadata", "cluster brokers"),
    ("cluster txn", "transaction"),
    // First guesses.
    ("status", "health"),
    ("version", ""),
    ("ls", "topic list"),
    ("tail", "consume"),
    ("read", "consume"),
    ("write", "produce"),
    ("send", "produce"),
    ("publish", "produce"),
    ("lag", "group list"),
    ("brokers", "cluster brokers"),
    ("users", "user"),
    ("quotas", "quota"),
    ("transactions", "transaction"),
    ("tables", "table"),
    ("topic show", "topic describe"),
    ("topic get", "topic describe"),
    ("topic update", "topic alter"),
    ("group show", "group describe"),
    ("group get", "group describe"),
    ("group info", "group describe"),
    ("group lag", "group describe"),
    ("schema show", "schema get"),
    ("schema describe", "schema get"),
    ("config show", "config describe"),
    ("cluster status", "cluster health"),
    ("user ls", "user list"),
    ("user add", "user create"),
    ("acl ls", "acl list"),
    ("quota ls", "quota list"),
];

/// Those of [`COMMANDS`] that change something and, as in Kafka's scripts, take no arguments, with the option that names their subject.
/// Otherwise `topic --delete retention.ms alter-config orders`, which is rpk's way to unset a setting, would delete the topic.
pub(super) const WITHOUT_ARGUMENTS: &[(&str, &str)] = &[
    ("topic --alter", "--topic"),
    ("topic --delete", "--topic"),
    ("group --delete", "--group"),
    ("group --delete-offsets", "--group"),
    ("group --reset-offsets", "--group"),
    ("config --alter", "--entity-name"),
    ("acl --add", "--allow-principal or --deny-principal"),
];

/// Subcommands that have no equivalent.
pub(super) const ELSEWHERE: &[(&str, &str)] = &[
    ("-L", "`ottla cluster` shows the brokers, and `ottla topic describe TOPIC` the partitions"),
    ("-G", "run `ottla consume TOPIC --group GROUP`"),
    ("-Q", "`ottla consume TOPIC --from TIME --count 1 --format '{offset}'` shows the offset of a time"),
    ("acl --remove", REMOVING_ACLS),
    (
        "cluster config",
        "`ottla config describe broker all` shows the settings of all brokers, and `config set` changes them",
    ),
    (
        "cluster logdirs",
        "`ottla topic describe TOPIC` shows sizes, and `ottla cluster health` directories that have failed",
    ),
    ("cluster quotas", "run `ottla quota`"),
    ("create", RESOURCE_FIRST),
    ("list", RESOURCE_FIRST),
    ("get", RESOURCE_FIRST),
    ("describe", RESOURCE_FIRST),
    ("delete", RESOURCE_FIRST),
    ("topic rm", "run `ottla topic delete TOPIC`"),
    ("topic remove", "run `ottla topic delete TOPIC`"),
    ("group rm", "run `ottla group delete GROUP`"),
    ("login", "`ottla profile create NAME` stores the address and the credentials of a cluster"),
];

const RESOURCE_FIRST: &str = "name the kind of resource first, as in `ottla topic list`, `ottla topic create TOPIC` or `ottla group describe GROUP`";
const REMOVING_ACLS: &str = "`ottla acl remove USER --topic NAME` removes all of the user's ACLs for that topic, whatever they allow or deny";
const FORMATTING: &str =
    "use --format '{partition} {offset} {key} {value}', --kcat-format '%k %s\\n' or --output json";
const PROPERTIES: &str = "put the settings for the connection into a file, and use --command-config FILE; --help shows the other options";
const RESET: &str = "group reset";
const CONFIG: &str = "config describe|config set|config unset";

/// Where an option applies, its names, and its meaning. The first that fits counts. The places are our subcommands or entries of
/// [`COMMANDS`], separated by `|`; none stands for all.
pub(super) const OPTIONS: &[(&str, &[&str], Meaning)] = &[
    ("topic create|topic list|topic describe|topic alter|topic delete", &["--topic", "-t"], Subject),
    ("topic purge|topic elect|topic move|topic why|consume|produce", &["--topic", "-t"], Subject),
    ("topic create|topic move|bench produce|bench latency", &["--replication-factor"], Renamed("--replicas")),
    ("topic create", &["--topic-config"], Renamed("--config")),
    ("topic create|topic alter", &["--dry", "--validate-only"], Flag(&["--dry-run"])),
    ("topic create", &["-d"], Flag(&["--dry-run"])),
    (
        "topic create|topic alter",
        &["--replica-assignment"],
        Differs("let the cluster place the replicas, and then run `ottla topic move --plan FILE`"),
    ),
    (
        "topic alter",
        &["--replication-factor"],
        Differs("run `ottla topic move TOPIC --to BROKERS --replicas COUNT`"),
    ),
    ("topic alter", &["--delete-config"], Renamed("--unset")),
    ("topic add-partitions", &["--num", "-n"], Renamed("--add-partitions")),
    (
        "topic add-partitions",
        &["--partitions", "-p"],
        Differs("use --num COUNT to add partitions, or `ottla topic alter TOPIC --partitions TOTAL`"),
    ),
    ("topic alter-config", &["--set", "-s"], Renamed("--config")),
    ("topic alter-config", &["--delete", "-d"], Renamed("--unset")),
    ("topic trim-prefix", &["--offset", "-o"], Renamed("--before")),
    ("topic list", &["--exclude-internal"], Flag(&[])),
    ("topic list", &["-i"], Flag(&["--internal"])),
    ("topic describe", &["--print-partitions", "--print-summary"], Flag(&[])),
    (
        "topic describe",
        &["--print-configs", "--topics-with-overrides"],
        Differs("run `ottla config describe topic NAME`"),
    ),
    (
        "topic describe|topic list",
        &[
            "--under-replicated-partitions",
            "--unavailable-partitions",
            "--under-min-isr-partitions",
            "--at-min-isr-partitions",
        ],
        Differs("`ottla cluster health` lists unhealthy partitions"),
    ),
    (
        "topic describe|topic alter|topic delete",
        &["--if-exists"],
        Differs("omit it: the exit code is 3 if the topic does not exist"),
    ),
    // Reading.
    ("consume", &["--from-beginning"], Flag(&["--from=beginning"])),
    ("consume", &["--max-messages", "-c", "--limit", "--head"], Renamed("--count")),
    ("consume", &["--last"], Renamed("--tail")),
    ("tail", &["-n"], Differs("use --tail COUNT for the last records of each partition")),
    ("consume", &["--since"], Renamed("--from")),
    ("consume", &["--until"], Renamed("--to")),
    (
        "consume",
        &["--num"],
        Value(|count, _| Ok(vec![if count == "0" { flag("--follow") } else { option("--count", count) }])),
    ),
    ("consume", &["--partition"], Renamed("--partitions")),
    ("consume", &["--offset"], Value(start)),
    (
        "consume",
        &["-o"],
        Value(|value, line| match value {
            "json" | "text" | "table" => Ok(vec![option("--output", value)]),
            _ => start(value, line),
        }),
    ),
    (
        "consume",
        &["--include", "--whitelist"],
        Value(|pattern, _| Ok(vec![flag("--regex"), Word::Subject(pattern.to_owned())])),
    ),
    (
        "consume",
        &["--timeout-ms"],
        Value(|ms, _| Ok(vec![flag("--follow"), option("--idle-exit", &format!("{ms}ms"))])),
    ),
    (
        "consume",
        &["--isolation-level"],
        Value(|level, _| match level {
            "read_committed" => Ok(Vec::new()),
            "read_uncommitted" => Ok(vec![flag("--uncommitted")]),
            _ => Err("only committed records are read, unless you use --uncommitted"),
        }),
    ),
    ("consume", &["--read-committed", "-q"], Flag(&[])),
    (
        "consume",
        &["-e"],
        Switch(|line| match ["--group", "-g", "-G", "--follow"].iter().any(|name| line.has(name)) {
            true => Err("in a group and with --follow, use --idle-exit TIME"),
            false => Ok(Vec::new()),
        }),
    ),
    ("consume", &["-G"], Renamed("--group")),
    (
        "consume",
        &["--property", "--formatter-property"],
        Value(|property, line| key_property(property, "print.key=true", line).ok_or(FORMATTING)),
    ),
    (
        "consume",
        &["--formatter", "--key-deserializer", "--value-deserializer", "--meta-only", "-D", "-s"],
        Differs(FORMATTING),
    ),
    ("consume", &["-J"], Differs("use --output json, whose fields have other names")),
    // Writing.
    ("consume|produce", &["-K"], Renamed("--key-separator")),
    (
        "topic produce|-P",
        &["-k"],
        Differs(
            "use --key for the key of all records, or --key-separator for the text after the key in each line",
        ),
    ),
    ("produce", &["--compression-codec", "-z"], Renamed("--compression")),
    (
        "produce",
        &["--acks", "--request-required-acks"],
        Value(|acks, _| Ok(vec![option("--acks", if acks == "-1" { "all" } else { acks })])),
    ),
    ("produce", &["--tombstone", "-Z"], Flag(&["--tombstones"])),
    ("-P", &["-l"], Flag(&[])),
    (
        "produce",
        &["--property", "--reader-property"],
        Value(|property, line| {
            key_property(property, "parse.key=true", line)
                .ok_or("use --key-separator, --header, --tombstones or --json")
        }),
    ),
    (
        "produce",
        &["--format", "-f", "--line-reader", "-D"],
        Differs("each line is a record; use --key-separator, --json or --whole for other input"),
    ),
    // Groups.
    ("group describe|group why|group reset|group delete|group delete-offsets", &["--group", "-g"], Subject),
    (
        "group describe|group reset|group delete",
        &["--all-groups"],
        Differs("specify a group; `ottla group list` shows all, with their lag"),
    ),
    ("group describe", &["--members", "--offsets", "--state", "--verbose"], Flag(&[])),
    (
        "group reset|group delete-offsets",
        &["--topic", "-t"],
        Value(|topic, _| match topic.contains(':') {
            true => Err("specify only the topic; `ottla group reset` takes --partitions 0,3"),
            false => Ok(vec![option("--topic", topic)]),
        }),
    ),
    (
        RESET,
        &["--topics"],
        Value(|topics, _| Ok(topics.split(',').map(|topic| option("--topic", topic)).collect())),
    ),
    (
        "group seek",
        &["--to"],
        Value(|place, _| match place.bytes().all(|byte| byte.is_ascii_digit()) {
            true => Err("use --to @MILLISECONDS for a time, or `ottla group reset --to OFFSET`"),
            false => Ok(vec![option("--to", place)]),
        }),
    ),
    (RESET, &["--to-earliest"], Flag(&["--to=beginning"])),
    (RESET, &["--to-latest"], Flag(&["--to=end"])),
    (RESET, &["--to-current"], Flag(&["--shift=0"])),
    (RESET, &["--shift-by"], Renamed("--shift")),
    (
        RESET,
        &["--to-offset"],
        Value(|offset, _| match offset.parse::<u64>() {
            Ok(_) => Ok(vec![option("--to", offset)]),
            Err(_) => Err("use an offset, --to beginning or --to end"),
        }),
    ),
    (
        RESET,
        &["--to-datetime"],
        Value(|time, _| match time.parse::<i64>() {
            Ok(_) => Err("use a time such as 2026-01-31T12:00:00Z, or --to OFFSET"),
            Err(_) => Ok(vec![option("--to", time)]),
        }),
    ),
    (RESET, &["--by-duration"], Differs("use an age, such as --to 1h30m")),
    (
        RESET,
        &["--from-file", "--to-file", "--to-group", "--export"],
        Differs(
            "set offsets with --topic, --partitions and --to; `ottla group describe --output json` prints them",
        ),
    ),
    (RESET, &["--execute", "--allow-new-topics"], Flag(&[])),
    // Settings.
    (
        CONFIG,
        &["--entity-type"],
        Value(|kind, _| match kind {
            "topics" => Ok(vec![Word::Kind("topic")]),
            "brokers" => Ok(vec![Word::Kind("broker")]),
            "groups" => Ok(vec![Word::Kind("group")]),
            _ => Err(
                "topics, brokers and groups have settings; for users, clients and addresses see `ottla quota` and `ottla user`",
            ),
        }),
    ),
    (CONFIG, &["--entity-name"], Subject),
    (
        CONFIG,
        &["--entity-default"],
        Switch(|line| match line.has_value(|value| value == "brokers") {
            true => Ok(vec![Word::Subject("all".to_owned())]),
            false => Err(
                "`ottla config` has defaults for brokers, and `ottla quota` for users, clients and addresses",
            ),
        }),
    ),
    (CONFIG, &["--topic"], Value(|name, _| Ok(resource("topic", name)))),
    (CONFIG, &["--broker"], Value(|name, _| Ok(resource("broker", name)))),
    (CONFIG, &["--group"], Value(|name, _| Ok(resource("group", name)))),
    (CONFIG, &["--broker-defaults"], Switch(|_| Ok(resource("broker", "all")))),
    ("config set", &["--add-config"], Value(|settings, _| Ok(list(settings)))),
    ("config unset", &["--delete-config"], Value(|keys, _| Ok(list(keys)))),
    (
        CONFIG,
        &["--add-config", "--delete-config"],
        Differs("run `ottla config set` and `ottla config unset`, one after the other"),
    ),
    // Rights.
    ("acl add", &["--allow-principal", "--deny-principal"], Subject),
    ("acl add", &["--operation"], Value(|operations, line| Ok(vec![option(permission(line)?, operations)]))),
    ("acl add", &["--allow-host"], Value(|host, line| host_for("--allow", host, line))),
    ("acl add", &["--deny-host"], Value(|host, line| host_for("--deny", host, line))),
    ("acl add", &["--producer", "--idempotent"], Differs("use --allow write,create --topic NAME")),
    ("acl add", &["--consumer"], Differs("use --allow read --topic NAME --group ID")),
    ("acl list", &["--principal"], Subject),
    (
        "acl remove",
        &["--allow-principal", "--deny-principal", "--operation", "--allow-host", "--deny-host"],
        Differs(REMOVING_ACLS),
    ),
    (
        "acl add|acl list|acl remove",
        &["--resource-pattern-type"],
        Differs("omit it, and use 'NAME*' for all that begin with NAME"),
    ),
    ("acl remove", &["--force"], Flag(&["--yes"])),
    ("acl remove|topic purge", &["--no-confirm"], Flag(&["--yes"])),
    // All commands.
    (
        "",
        &["--bootstrap-server", "--bootstrap-servers", "--broker-list", "--brokers"],
        Renamed("--bootstrap"),
    ),
    ("", &["--bootstrap-controller", "--zookeeper"], Differs("use --bootstrap with the address of a broker")),
    ("", &["--consumer.config", "--producer.config", "-F"], Renamed("--command-config")),
    ("", &["--consumer-property", "--producer-property", "--command-property"], Differs(PROPERTIES)),
    (
        "",
        &["-X"],
        Value(|property, line| match property.split_once('=') {
            Some(("partitioner" | "topic.partitioner", name)) if line.path == "produce" => {
                Ok(vec![option("--partitioner", name)])
            }
            Some(("brokers" | "bootstrap.servers", addresses)) => Ok(vec![option("--bootstrap", addresses)]),
            _ => Err(PROPERTIES),
        }),
    ),
    ("", &["--format"], Renamed("--output")),
    ("", &["--json"], Flag(&["--output=json"])),
    ("", &["--sasl-mechanism"], Renamed("--mechanism")),
    (
        "user create|user password",
        &["--password", "--new-password", "-p"],
        Differs(
            "other users of the machine could read it: use --new-password-file FILE, or set OTTLA_NEW_PASSWORD",
        ),
    ),
    (
        "",
        &["--password"],
        Differs("other users of the machine could read it: use --password-file FILE, or set OTTLA_PASSWORD"),
    ),
    ("", &["--tls-enabled"], Flag(&["--tls"])),
    ("", &["--tls-truststore"], Renamed("--ca")),
    ("", &["--tls-cert"], Renamed("--certificate")),
    ("", &["--tls-key"], Renamed("--key-file")),
];

/// What their subcommand does, unlike ours, when an option is missing.
pub(super) fn implied(line: &Line, ours: &[Word]) -> Words {
    let has_files = line.has("-t") && ours.iter().any(|word| matches!(word, Word::Argument(_)));
    let lacks = |names: &[&str]| !names.iter().chain(&["--help", "-h"]).any(|name| line.has(name));
    Ok(match line.said {
        Some("group --reset-offsets" | "group reset-offsets") if lacks(&["--execute"]) => {
            vec![flag("--dry-run")]
        }
        Some("group seek") if lacks(&["--topics", "--topic", "-t"]) => vec![flag("--all-topics")],
        Some("topic trim-prefix") if lacks(&["--offset", "-o", "--before"]) => {
            return Err("use --offset POSITION, or `ottla topic purge TOPIC` to delete all records");
        }
        Some("version") => vec![flag("--version")],
        Some("tail") if lacks(&["--from", "--tail", "--last", "--since"]) => vec![flag("--tail=10")],
        // Without -l, kcat sends each file as one record.
        Some("-P") if lacks(&["-l"]) && has_files => vec![flag("--whole")],
        _ => Vec::new(),
    })
}

fn start(place: &str, _: &Line) -> Words {
    match place {
        // They wait for what comes, and nothing else can be meant.
        "end" | "latest" => Ok(vec![option("--from", place), flag("--follow")]),
        "stored" => Err("use --group ID to begin at its committed offsets"),
        _ if place.contains([':', '+']) || place.starts_with("e@") => {
            Err("use --from POSITION and --to POSITION; --help shows their forms")
        }
        _ => Ok(vec![option(
            "--from",
            place.strip_prefix('s').filter(|time| time.starts_with('@')).unwrap_or(place),
        )]),
    }
}

/// Kafka's console tools have keys if `switch` is among their properties, with `key.separator` or a tab.
fn key_property(property: &str, switch: &str, line: &Line) -> Option<Vec<Word>> {
    let separator = match property.strip_prefix("key.separator=") {
        Some(separator) => line.has_value(|value| value == switch).then_some(separator),
        None if property == switch => {
            (!line.has_value(|value| value.starts_with("key.separator="))).then_some("\t")
        }
        None => return None,
    };
    Some(separator.map(|separator| option("--key-separator", separator)).into_iter().collect())
}

fn resource(kind: &'static str, name: &str) -> Vec<Word> {
    vec![Word::Kind(kind), Word::Subject(name.to_owned())]
}

/// Splits `a=1,b=[x,y]` at the commas outside of brackets, which are dropped.
fn list(text: &str) -> Vec<Word> {
    let mut is_inside = false;
    let items = text.split(|sign| {
        is_inside = sign == '[' || is_inside && sign != ']';
        sign == ',' && !is_inside
    });
    let plain = |item: &str| match item.split_once('=') {
        Some((key, value)) => {
            let inner = value.trim().strip_prefix('[').and_then(|value| value.strip_suffix(']'));
            format!("{}={}", key.trim(), inner.unwrap_or(value).trim())
        }
        None => item.trim().to_owned(),
    };
    items.map(plain).map(Word::Argument).collect()
}

/// Their operations are allowed or denied by the option that names the user.
fn permission(line: &Line) -> Result<&'static str, &'static str> {
    match (line.has("--allow-principal"), line.has("--deny-principal")) {
        (true, false) => Ok("--allow"),
        (false, true) => Ok("--deny"),
        _ => Err(
            "run `ottla acl add USER` for each user, with --allow OPERATIONS or --deny OPERATIONS, and --host",
        ),
    }
}

fn host_for(wanted: &str, host: &str, line: &Line) -> Words {
    (permission(line)? == wanted).then(|| vec![option("--host", host)]).ok_or("use --host")
}
