//! Values as people type them: in quotes, with `# a remark` behind them, or with `~` in a path. Java's properties and environment variables
//! know none of these. They are understood where the meaning is clear, and cause a notice either way. Secrets are never changed.

use std::path::Path;

use ottla_cluster::config::Type;
use ottla_cluster::config::keys::broker;
use ottla_protocol::settings::typed::{QUOTES, in_home, plain, unquoted, without_remark};

use super::notices::Notice;
use super::providers::{ALLOWED_PATHS, PROVIDERS};
use super::reader::registered;
use super::sources::{Setting, StaticSettings};

/// Keys in whose values a blank and `#` may be meant: `User:CN=Gate #2` must not become another user.
const FREE_TEXT: [&str; 5] = [
    broker::BROKER_RACK.name,
    broker::OTTLA_METRICS_PRINCIPALS.name,
    broker::OTTLA_NODE_PRINCIPALS.name,
    broker::SSL_PRINCIPAL_MAPPING_RULES.name,
    broker::SUPER_USERS.name,
];

/// Takes the values of the settings that `is_new` selects as they are meant. `home` is the variable HOME.
pub(super) fn understand(settings: &mut StaticSettings, home: Option<&str>, is_new: fn(&Setting) -> bool) {
    let new = settings.iter().filter(|(_, setting)| is_new(setting));
    let changed = new.filter_map(|(name, setting)| {
        let value = meant(name, &setting.value, home).filter(|value| *value != setting.value)?;
        Some((name.to_owned(), Setting { value, ..setting.clone() }))
    });
    for (name, setting) in changed.collect::<Vec<_>>() {
        let (key, origin) = (name.clone(), setting.source.to_string());
        settings.note(Notice::Understood { key, origin });
        settings.replace(name, setting);
    }
}

/// Restores the paths in `given` under whose literal names there is data: Kafka and earlier versions of Ottla create such directories,
/// and a node must not start without its data in another one. Then notes all values that are taken literally but do not look so.
pub(super) fn keep_literal(settings: &mut StaticSettings, given: &StaticSettings) {
    for (name, literal) in given.iter() {
        let (key, origin) = (name.to_owned(), literal.source.to_string());
        let is_changed = settings.get(name).is_some_and(|now| now.value != literal.value);
        let is_left = |path: &&str| {
            is_changed && settings.items(name).all(|now| now != *path) && is_in_use(Path::new(path))
        };
        if is_path(name)
            && let Some(path) = given.items(name).chain([literal.value.as_str()]).find(is_left)
        {
            settings.note(Notice::LiteralPath { key, origin, path: path.to_owned() });
            settings.replace(name.to_owned(), literal.clone());
        } else if let Some(what) = settings.get(name).and_then(|now| oddity(name, now)) {
            settings.note(Notice::Literal { key, origin, what });
        }
    }
}

/// The value without quotes and remark, and with the home directory for `~`; `None` for secrets and unknown keys.
fn meant(name: &str, value: &str, home: Option<&str>) -> Option<String> {
    let (key, is_list) = match registered(name) {
        Some(key) if !key.sensitive => (key.name, key.kind == Type::List),
        None if name.starts_with(PROVIDERS) => (name, name.ends_with(ALLOWED_PATHS)),
        _ => return None,
    };
    let value = if FREE_TEXT.contains(&key) { unquoted(value).unwrap_or(value) } else { plain(value) };
    let item = |item: &str| {
        let item = unquoted(item).unwrap_or(item);
        let path = home.filter(|_| is_path(name)).and_then(|home| in_home(item.trim(), Path::new(home)));
        path.map_or_else(|| item.to_owned(), |path| path.display().to_string())
    };
    Some(if is_list { value.split(',').map(item).collect::<Vec<_>>().join(",") } else { item(value) })
}

/// What remains in a value although it is probably not meant literally.
fn oddity(name: &str, setting: &Setting) -> Option<&'static str> {
    let (key, value) = (registered(name)?, setting.shown(&setting.value));
    // `${NAME}`, unlike a placeholder, has no colon. Only the mapping rules have a use for it.
    let mut braces = value.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    let has_variable = braces.any(|(inside, _)| !inside.contains(':'))
        && key.name != broker::SSL_PRINCIPAL_MAPPING_RULES.name;
    let begins_with =
        |sign: char| is_path(name) && value.split(',').any(|path| path.trim().starts_with(sign));
    if has_variable || begins_with('$') {
        Some("the name of a variable")
    } else if key.sensitive {
        None
    } else if begins_with('~') {
        Some("~")
    } else if QUOTES
        .iter()
        .any(|&(open, close)| value.starts_with(open) || is_path(name) && value.ends_with(close))
    {
        Some("a quote")
    } else if value.starts_with('#') || FREE_TEXT.contains(&key.name) && without_remark(&value) != value {
        Some("# with the text behind it")
    } else {
        None
    }
}

fn is_path(name: &str) -> bool {
    [broker::LOG_DIR.name, broker::LOG_DIRS.name, broker::METADATA_LOG_DIR.name].contains(&name)
        || name.ends_with("store.location")
        || name.ends_with(ALLOWED_PATHS)
}

/// Whether there is a file, or a directory that is not known to be empty.
fn is_in_use(path: &Path) -> bool {
    match path.read_dir() {
        Ok(mut entries) => entries.next().is_some(),
        Err(_) => path.symlink_metadata().is_ok(),
    }
}
