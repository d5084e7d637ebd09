//! Checks which workspace crate imports which, and which outside crates some must not import: the table of
//! `ARCHITECTURE.md`.

use std::process::Command;

use super::Source;

/// A row of the table: a crate, the workspace crates that it may import, and the outside crates that it must not
/// import.
struct Row {
    package: &'static str,
    imports: &'static [&'static str],
    never: &'static [&'static str],
    /// Text that its source (outside tests) must not contain, for rules that cannot be seen in the manifest.
    words: &'static [&'static str],
}

const CLOCKS_AND_FILES: &[&str] =
    &["async fn", "std::net::", "std::fs::", "std::time::Instant", "Instant::now", "SystemTime"];
/// The same where futures only await what their caller provides, so that the simulation can poll them.
const CLOCKS_AND_FILES_BUT_FUTURES: &[&str] = CLOCKS_AND_FILES.split_at(1).1;
/// Clocks and files, and collections with a random order.
const NOT_DETERMINISTIC: &[&str] = &[
    "async fn",
    "std::net::",
    "std::fs::",
    "std::time::Instant",
    "Instant::now",
    "SystemTime",
    "HashMap",
    "HashSet",
];

/// The prefix of the broker's layers. They share the broker's row, and cargo rejects a cycle among them.
const BROKER_LAYER: &str = "ottla-broker-";

const TABLE: &[Row] = &[
    Row {
        package: "ottla-protocol",
        imports: &[],
        never: &["tokio", "rustix", "socket2"],
        words: CLOCKS_AND_FILES,
    },
    Row {
        package: "ottla-storage",
        imports: &["ottla-protocol", "ottla-sys"],
        never: &["tokio", "socket2"],
        words: &["async fn", "std::net::"],
    },
    Row {
        package: "ottla-tier",
        imports: &["ottla-protocol"],
        never: &["tokio", "rand", "getrandom"],
        words: CLOCKS_AND_FILES_BUT_FUTURES,
    },
    Row {
        package: "ottla-bucket",
        imports: &["ottla-protocol", "ottla-sys", "ottla-tier", "ottla-transport"],
        never: &[],
        words: &[],
    },
    Row {
        package: "ottla-cluster",
        imports: &["ottla-protocol"],
        never: &["tokio", "tokio-util", "rustix", "rand", "getrandom"],
        words: NOT_DETERMINISTIC,
    },
    Row {
        package: "ottla-controller",
        imports: &["ottla-protocol", "ottla-cluster"],
        never: &["tokio", "tokio-util", "rustix", "rand", "getrandom"],
        words: NOT_DETERMINISTIC,
    },
    Row {
        package: "ottla-groups",
        imports: &["ottla-protocol", "ottla-cluster"],
        never: &["tokio", "tokio-util", "rustix", "rand", "getrandom"],
        words: NOT_DETERMINISTIC,
    },
    Row {
        package: "ottla-process",
        imports: &["ottla-pattern", "ottla-protocol", "ottla-cluster", "ottla-transport"],
        never: &["openraft"],
        words: &[],
    },
    Row { package: "ottla-pattern", imports: &[], never: &["tokio"], words: CLOCKS_AND_FILES },
    Row { package: "ottla-schema", imports: &["ottla-pattern"], never: &["tokio"], words: CLOCKS_AND_FILES },
    Row { package: "ottla-registry", imports: &["ottla-schema"], never: &["tokio"], words: CLOCKS_AND_FILES },
    Row {
        package: "ottla-kerberos",
        imports: &["ottla-pattern", "ottla-protocol"],
        never: &[],
        words: CLOCKS_AND_FILES,
    },
    Row { package: "ottla-sys", imports: &[], never: &[], words: &[] },
    Row { package: "ottla-transport", imports: &["ottla-pattern", "ottla-protocol"], never: &[], words: &[] },
    Row {
        package: "ottla-coordinator",
        imports: &[
            "ottla-protocol",
            "ottla-storage",
            "ottla-cluster",
            "ottla-controller",
            "ottla-process",
            "ottla-sys",
            "ottla-transport",
        ],
        never: &[],
        words: &[],
    },
    Row {
        package: "ottla-partition",
        imports: &["ottla-protocol", "ottla-storage", "ottla-tier", "ottla-cluster"],
        never: &["tokio", "tokio-util", "socket2"],
        words: &["async fn", "std::net::"],
    },
    Row {
        package: "ottla-drivers",
        imports: &["ottla-protocol", "ottla-storage", "ottla-tier", "ottla-cluster", "ottla-partition"],
        never: &["tokio", "tokio-util", "socket2", "rand", "getrandom"],
        words: CLOCKS_AND_FILES_BUT_FUTURES,
    },
    Row {
        package: "ottla-sim",
        imports: &[
            "ottla-protocol",
            "ottla-storage",
            "ottla-tier",
            "ottla-cluster",
            "ottla-controller",
            "ottla-partition",
            "ottla-drivers",
            "ottla-groups",
        ],
        never: &["tokio", "tokio-util", "rand", "getrandom"],
        words: &["std::net::", "std::fs::", "SystemTime", "HashMap", "HashSet"],
    },
    Row {
        package: "ottla-broker",
        imports: &[
            "ottla-kerberos",
            "ottla-protocol",
            "ottla-storage",
            "ottla-cluster",
            "ottla-controller",
            "ottla-partition",
            "ottla-drivers",
            "ottla-groups",
            "ottla-tier",
            "ottla-bucket",
            "ottla-pattern",
            "ottla-process",
            "ottla-sys",
            "ottla-transport",
            "ottla-coordinator",
            "ottla-console",
            "ottla-registry",
            "ottla-schema",
        ],
        never: &[],
        words: &[],
    },
    Row {
        package: "ottla-dump",
        imports: &["ottla-protocol", "ottla-tier", "ottla-transport"],
        never: &[],
        words: &[],
    },
    Row {
        package: "ottla",
        imports: &[
            "ottla-admin",
            "ottla-bucket",
            "ottla-client-sdk",
            "ottla-console",
            "ottla-copy",
            "ottla-dump",
            "ottla-pattern",
            "ottla-protocol",
            "ottla-sys",
            "ottla-table",
            "ottla-transport",
        ],
        never: &[],
        words: &[],
    },
    Row {
        package: "ottla-table",
        imports: &[
            "ottla-admin",
            "ottla-bucket",
            "ottla-client-sdk",
            "ottla-protocol",
            "ottla-schema",
            "ottla-transport",
        ],
        never: &["anyhow", "clap", "indicatif"],
        words: &[],
    },
    Row {
        package: "ottla-copy",
        imports: &[
            "ottla-admin",
            "ottla-bucket",
            "ottla-client-sdk",
            "ottla-protocol",
            "ottla-registry",
            "ottla-tier",
            "ottla-transport",
        ],
        never: &[],
        words: &[],
    },
    Row {
        package: "ottla-admin",
        imports: &["ottla-client-sdk", "ottla-protocol", "ottla-schema"],
        never: &["anyhow", "clap", "indicatif", "maud", "rustix", "socket2"],
        words: &["std::fs::", "std::io::", "ExitCode"],
    },
    Row {
        package: "ottla-console",
        imports: &["ottla-admin", "ottla-client-sdk", "ottla-protocol", "ottla-transport"],
        never: &["rustix", "socket2"],
        words: &["std::fs::"],
    },
    Row {
        package: "ottla-client-sdk",
        imports: &["ottla-pattern", "ottla-protocol", "ottla-schema", "ottla-transport"],
        never: &["rustix", "socket2"],
        words: &["std::fs::"],
    },
    Row {
        package: "ottla-integration-tests",
        imports: &["ottla-client-sdk", "ottla-protocol", "ottla-test-support", "ottla-transport"],
        never: &[],
        words: &[],
    },
    Row { package: "ottla-test-features", imports: &[], never: &[], words: &[] },
    Row { package: "ottla-test-support", imports: &[], never: &[], words: &[] },
    Row {
        package: "ottla-test",
        imports: &["ottla-broker", "ottla-client-sdk", "ottla-protocol"],
        never: &[],
        words: &[],
    },
    Row { package: "base2histogram", imports: &[], never: &[], words: &[] },
    Row { package: "xtask", imports: &[], never: &[], words: &[] },
];

/// Checks every manifest against the table, and that no crate brings in a second crypto library.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut breaches = Vec::new();
    for source in sources {
        if source.path == "Cargo.lock" && source.text.contains("\nname = \"ring\"\n") && is_built("ring") {
            breaches.push("Cargo.lock: `ring` came in; the one crypto stack is aws-lc-rs".to_owned());
        }
        if source.is_manifest() {
            breaches.extend(manifest(source, sources));
        }
    }
    breaches
}

/// Whether any build includes the crate. The lock file also lists crates that are only needed for features that are
/// turned off.
fn is_built(name: &str) -> bool {
    let arguments = ["tree", "--workspace", "--target", "all", "--edges", "all", "--invert", name];
    let tree = Command::new(env!("CARGO")).args(arguments).output();
    // If cargo cannot tell, the lock file decides.
    tree.map_or(true, |tree| !tree.status.success() || !tree.stdout.is_empty())
}

fn manifest(source: &Source, sources: &[Source]) -> Vec<String> {
    let package = value(&source.text, "name").unwrap_or_default();
    let is_layer = package.starts_with(BROKER_LAYER);
    let row_name = if is_layer { "ottla-broker" } else { package };
    let Some(row) = TABLE.iter().find(|row| row.package == row_name) else {
        return vec![format!("{}: `{package}` is missing in the import table", source.path)];
    };
    let mut breaches = Vec::new();
    for dependency in dependencies(&source.text) {
        let of_workspace = TABLE.iter().any(|row| row.package == dependency);
        let breaks_layers = dependency.starts_with(BROKER_LAYER) && row_name != "ottla-broker"
            || is_layer && dependency == "ottla-console";
        if breaks_layers
            || of_workspace && !row.imports.contains(&dependency)
            || row.never.contains(&dependency)
        {
            breaches.push(format!("{}: `{package}` must not import `{dependency}`", source.path));
        }
    }
    let directory = source.path.trim_end_matches("Cargo.toml").to_owned() + "src/";
    let own = sources.iter().filter(|s| s.is_rust() && s.path.starts_with(&directory) && !s.is_generated());
    for file in own.filter(|s| !is_test_file(&s.path)) {
        breaches.extend(forbidden_words(file, row));
    }
    breaches
}

fn forbidden_words(file: &Source, row: &Row) -> Vec<String> {
    let mut breaches = Vec::new();
    for (index, line) in file.text.lines().enumerate() {
        if line.trim_start() == "#[cfg(test)]" {
            break;
        }
        let code = line.split("//").next().unwrap_or_default();
        for word in row.words.iter().filter(|word| code.contains(**word)) {
            breaches.push(format!("{}:{}: `{word}` in `{}`", file.path, index + 1, row.package));
        }
    }
    breaches
}

/// Whether a file contains only tests, which may do anything.
fn is_test_file(path: &str) -> bool {
    path.ends_with("/tests.rs") || path.contains("/tests/") || path.ends_with("_tests.rs")
}

/// The names in `[dependencies]`, and in the target-specific and build tables. Dev-dependencies are not restricted.
fn dependencies(manifest: &str) -> Vec<&str> {
    let mut inside = false;
    let mut names = Vec::new();
    for line in manifest.lines() {
        if let Some(table) = line.strip_prefix('[') {
            let table = table.trim_end_matches(']');
            inside = table.ends_with("dependencies") && !table.ends_with("dev-dependencies");
        } else if inside {
            let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
            if !name.is_empty() && !name.starts_with('#') {
                names.push(name);
            }
        }
    }
    names
}

fn value<'a>(manifest: &'a str, key: &str) -> Option<&'a str> {
    let line = manifest.lines().find(|line| line.split(" = ").next() == Some(key))?;
    Some(line.split(" = ").nth(1)?.trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaches(manifest: &str, path: &str, text: &str) -> Vec<String> {
        let file = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
        check(&[file("crates/x/Cargo.toml", manifest), file(path, text)])
    }

    #[test]
    fn an_import_outside_the_table_is_a_breach() {
        let manifest =
            "[package]\nname = \"ottla-cluster\"\n[dependencies]\nottla-storage.workspace = true\n";
        assert_eq!(
            breaches(manifest, "README.md", ""),
            ["crates/x/Cargo.toml: `ottla-cluster` must not import `ottla-storage`"]
        );
        assert!(breaches(&manifest.replace("storage", "protocol"), "README.md", "").is_empty());
        assert!(breaches(&manifest.replace("[dep", "[dev-dep"), "README.md", "").is_empty());
    }

    #[test]
    fn the_last_column_is_refused_too() {
        let manifest = "[package]\nname = \"ottla-partition\"\n[dependencies]\ntokio = \"1\"\n";
        assert_eq!(
            breaches(manifest, "README.md", ""),
            ["crates/x/Cargo.toml: `ottla-partition` must not import `tokio`"]
        );
    }

    #[test]
    fn a_pure_crate_reads_no_clock_outside_tests() {
        let manifest = "[package]\nname = \"ottla-cluster\"\n";
        let text = "// Instant::now\n#[cfg(test)]\nfn f() { Instant::now() }\n";
        assert!(breaches(manifest, "crates/x/src/lib.rs", text).is_empty());
        let found = breaches(manifest, "crates/x/src/lib.rs", "fn f() { Instant::now() }\n");
        assert_eq!(found, ["crates/x/src/lib.rs:1: `Instant::now` in `ottla-cluster`"]);
    }

    #[test]
    fn only_the_broker_imports_its_layers() {
        let count = |package: &str, import: &str| {
            breaches(&format!("name = \"{package}\"\n[dependencies]\n{import} = \"1\"\n"), "README.md", "")
                .len()
        };
        assert_eq!(count("ottla-broker", "ottla-broker-node"), 0);
        assert_eq!(count("ottla-broker-records", "ottla-broker-node"), 0);
        assert_eq!(count("ottla-test", "ottla-broker-node"), 1);
        assert_eq!(count("ottla-broker-node", "ottla-console"), 1);
    }

    #[test]
    fn unknown_crates_are_refused() {
        assert_eq!(breaches("[package]\nname = \"new\"\n", "Cargo.lock", "").len(), 1);
    }
}
