//! Changes settings, and shows their old and new values.

use anyhow::Result;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::{ConfigChange, ConfigEntry, Resource};
use serde::Serialize;
use serde_json::json;

use super::{confirm_losses, dead_letters};
use crate::output::remark;
use crate::session::Session;

/// What has become of one key. A value is `None` if there is none, or if it is not shown.
#[derive(Serialize)]
struct Change<'a> {
    key: &'a str,
    old: Option<&'a str>,
    new: Option<&'a str>,
    /// Only the cluster knows which keys are secret: without its word, a value is not shown.
    is_hidden: bool,
    #[serde(skip)]
    was_inherited: bool,
    #[serde(skip)]
    is_reset: bool,
}

/// Sets the keys that have a value, and resets the others.
pub(super) async fn alter(
    resource: &Resource,
    wanted: Vec<(String, Option<String>)>,
    is_agreed: bool,
    session: &mut Session,
) -> Result<()> {
    let admin = session.admin();
    // A user may have the right to alter settings without that to see them.
    let describe = async || briefly(PATIENCE, admin.describe_configs(resource)).await;
    let before = describe().await;
    let changes = wanted.iter().cloned().map(|(key, value)| match value {
        Some(value) => ConfigChange::Set(key, value),
        None => ConfigChange::Reset(key),
    });
    let changes: Vec<_> = changes.collect();
    confirm_losses(&admin, resource, &changes, is_agreed).await?;
    admin.alter_configs(resource, &changes).await?;
    let is_changed = before.as_ref().is_none_or(|before| !are_in_effect(&changes, before));
    let after = if before.is_some() { describe().await } else { None };
    let (before, after) = (before.unwrap_or_default(), after.unwrap_or_default());
    let changes: Vec<_> =
        wanted.iter().map(|(key, value)| Change::of(key, value.as_deref(), &before, &after)).collect();
    // Scripts rely on `result` being the same after every success.
    let row = json!({"resource": resource.to_string(), "result": "altered", "is_changed": is_changed, "changes": changes});
    session.out.done(&row, &format!("{resource}: {}", if is_changed { "altered" } else { "unchanged" }))?;
    for change in &changes {
        session.out.line(&format!("  {}", change.text()))?;
    }
    if let Some(warning) = dead_letters::warning(&admin, &wanted).await {
        remark(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Whether a resource with these settings already has all the changes. The value of a secret is unknown, so it never matches.
pub fn are_in_effect(changes: &[ConfigChange], entries: &[ConfigEntry]) -> bool {
    let own = |key: &str| entries.iter().find(|entry| entry.key == key && entry.is_set_here);
    changes.iter().all(|change| match change {
        ConfigChange::Set(key, value) => own(key).is_some_and(|entry| entry.value.as_ref() == Some(value)),
        ConfigChange::Reset(key) => own(key).is_none(),
        ConfigChange::Append(..) | ConfigChange::Subtract(..) => false,
    })
}

impl<'a> Change<'a> {
    /// `after` may come from a broker that has not heard of the change yet.
    fn of(key: &'a str, value: Option<&'a str>, before: &'a [ConfigEntry], after: &'a [ConfigEntry]) -> Self {
        let [old, new] = [before, after].map(|entries| entries.iter().find(|entry| entry.key == key));
        let is_hidden = old.or(new).is_none_or(|entry| entry.is_sensitive);
        let inherited = new.filter(|entry| !entry.is_set_here).and_then(|entry| entry.value.as_deref());
        Change {
            key,
            old: old.and_then(|entry| entry.value.as_deref()).filter(|_| !is_hidden),
            new: value.or(inherited).filter(|_| !is_hidden),
            is_hidden,
            was_inherited: old.is_none_or(|entry| !entry.is_set_here),
            is_reset: value.is_none(),
        }
    }

    fn text(&self) -> String {
        let shown = |value, is_inherited| match (value, is_inherited) {
            (None, _) => "(not set)".to_owned(),
            (Some(""), false) => "(empty)".to_owned(),
            (Some(""), true) => "(empty, default)".to_owned(),
            (Some(value), false) => value.to_owned(),
            (Some(value), true) => format!("{value} (default)"),
        };
        match (self.is_hidden, self.is_reset) {
            (true, true) => format!("{}: unset", self.key),
            (true, false) => format!("{}: set; not shown, as it may be secret", self.key),
            (false, _) => {
                format!(
                    "{}: {} -> {}",
                    self.key,
                    shown(self.old, self.was_inherited),
                    shown(self.new, self.is_reset)
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(value: Option<&str>, is_set_here: bool, is_sensitive: bool) -> Vec<ConfigEntry> {
        let mut entry = ConfigEntry::default();
        (entry.key, entry.value) = ("k".to_owned(), value.map(str::to_owned));
        (entry.is_set_here, entry.is_sensitive) = (is_set_here, is_sensitive);
        vec![entry]
    }

    #[test]
    fn old_and_new_values_are_shown_even_if_the_broker_lags() {
        let (default, set) = (listed(Some("1"), false, false), listed(Some("2"), true, false));
        let text = |value, before, after| Change::of("k", value, before, after).text();
        assert_eq!(text(Some("2"), &default, &default), "k: 1 (default) -> 2");
        assert_eq!(text(Some("2"), &[], &set), "k: (not set) -> 2");
        assert_eq!(text(None, &set, &default), "k: 2 -> 1 (default)");
        assert_eq!(text(None, &set, &set), "k: 2 -> (not set)");
    }

    #[test]
    fn a_value_is_hidden_unless_the_cluster_says_that_it_is_no_secret() {
        let secret = listed(None, true, true);
        for (before, after) in [(&secret[..], &[][..]), (&[], &secret), (&[], &[])] {
            let change = Change::of("k", Some("hush"), before, after);
            assert!(!format!("{} {}", change.text(), json!(change)).contains("hush"));
        }
    }
}
