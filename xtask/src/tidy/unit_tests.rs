//! Finds unit tests that would never run, because their target has `test = false`. A crate sets that so that
//! Cargo does not compile it a second time.

use super::Source;

pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut breaches = Vec::new();
    for manifest in sources {
        let Some(directory) = manifest.path.strip_suffix("Cargo.toml") else { continue };
        let directory = format!("{directory}src/");
        let has_library = sources.iter().any(|file| file.path.strip_prefix(&directory) == Some("lib.rs"));
        for file in sources.iter().filter(|file| file.is_rust()) {
            let Some(name) = file.path.strip_prefix(&directory) else { continue };
            let is_program = !has_library || name == "main.rs" || name.starts_with("bin/");
            let table = if is_program { "[[bin]]" } else { "[lib]" };
            if disables_tests(&manifest.text, table)
                && let Some(index) = file.text.lines().position(is_test_attribute)
            {
                breaches.push(format!(
                    "{}:{}: this test never runs, because {table} in {} has `test = false`; move it to tests/",
                    file.path,
                    index + 1,
                    manifest.path
                ));
            }
        }
    }
    breaches
}

fn disables_tests(manifest: &str, table: &str) -> bool {
    let entries = manifest.lines().skip_while(|line| *line != table).skip(1);
    entries.take_while(|line| !line.starts_with('[')).any(|line| line.starts_with("test = false"))
}

fn is_test_attribute(line: &str) -> bool {
    let path = line.trim_start().strip_prefix("#[").and_then(|rest| rest.split([']', '(']).next());
    path.is_some_and(|path| path == "test" || path.ends_with("::test"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_of_a_disabled_target_are_reported() {
        let (library, program) = ("[lib]\ntest = false", "[lib]\ndoctest = false\n[[bin]]\ntest = false");
        for (manifest, path, text, count) in [
            (library, "a/src/b.rs", "    #[test]", 1),
            (library, "a/src/b.rs", "#[tokio::test(start_paused = true)]", 1),
            (library, "a/src/b.rs", "/// #[test]", 0),
            (library, "a/src/main.rs", "#[test]", 0),
            (library, "a/tests/b.rs", "#[test]", 0),
            (program, "a/src/b.rs", "#[test]", 0),
            (program, "a/src/main.rs", "#[test]", 1),
        ] {
            let files = [("a/Cargo.toml", manifest), ("a/src/lib.rs", ""), (path, text)];
            let sources = files.map(|(path, text)| Source { path: path.to_owned(), text: text.to_owned() });
            assert_eq!(check(&sources).len(), count, "{manifest} {path} {text}");
        }
    }
}
