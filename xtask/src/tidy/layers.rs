//! Checks that the broker's modules import only downwards. Their order is that of the `mod` lines in its `lib.rs`.

use super::Source;
use super::imports::is_test_file;

const ROOT: &str = "crates/broker/src/";

pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let Some(lib) = sources.iter().find(|source| source.path == format!("{ROOT}lib.rs")) else {
        return vec![format!("{ROOT}lib.rs is missing")];
    };
    let layers: Vec<&str> =
        lib.text.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')).collect();
    let mut breaches = Vec::new();
    for source in sources.iter().filter(|source| source.is_rust() && !is_test_file(&source.path)) {
        let Some(path) = source.path.strip_prefix(ROOT) else { continue };
        let Some(own) = layers.iter().position(|layer| *layer == first_word(path)) else { continue };
        // With so many of these, a path begins at the crate's root, too.
        let to_root = "super::".repeat(path.trim_end_matches("/mod.rs").split('/').count());
        let code = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (index, line) in code.lines().enumerate() {
            let line = line.split("//").next().unwrap_or_default();
            if line.contains("ottla_console") && layers[own] != "startup" {
                breaches.push(format!("{}:{}: only `startup` imports the console", source.path, index + 1));
            }
            for rest in line.split("crate::").skip(1).chain(line.split(&to_root).skip(1)) {
                let (at, used) = (index + 1, first_word(rest));
                if rest.starts_with('{') {
                    breaches.push(format!("{}:{at}: import each module in a `use` of its own", source.path));
                } else if layers[..own].contains(&used) {
                    breaches
                        .push(format!("{}:{at}: `{}` must not import `{used}`", source.path, layers[own]));
                }
            }
        }
    }
    breaches
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_upwards_is_a_breach_however_it_is_written() {
        let breaches = |path: &str, text: &str| {
            let file =
                |path: &str, text: &str| Source { path: format!("{ROOT}{path}"), text: text.to_owned() };
            check(&[file("lib.rs", "mod api;\n\nmod disks;\n\nmod clock;\n"), file(path, text)])
        };
        assert_eq!(
            breaches("disks/logs.rs", "use crate::clock::now_ms;\nuse crate::api::State;\n"),
            ["crates/broker/src/disks/logs.rs:2: `disks` must not import `api`"]
        );
        assert_eq!(breaches("disks/logs.rs", "use super::super::api::State;").len(), 1);
        assert_eq!(breaches("disks/mod.rs", "use super::api::State;").len(), 1);
        assert_eq!(breaches("clock.rs", "use crate::{api, disks};").len(), 1);
        assert_eq!(breaches("api/table.rs", "use ottla_console::Console;").len(), 1);
        assert!(breaches("api/table.rs", "use crate::disks::Logs;\nuse crate::api::State;").is_empty());
        assert!(breaches("clock.rs", "#[cfg(test)]\nmod tests {\n    use crate::api::State;").is_empty());
    }
}
