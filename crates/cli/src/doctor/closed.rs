//! Topics that refuse writes whatever the user's rights are, since a copy has closed them.

use ottla_admin::copies::{self, CLOSED_MEANING, CLOSED_REMEDY};

use super::check::{Check, Step};
use super::connection::Reached;

const NAMES_MAX: usize = 5;

/// A warning if `topic` is closed, or without one if any is.
pub async fn check(reached: &Reached, topic: Option<&str>) -> Option<Check> {
    let mut closed = Vec::from_iter(copies::closed(&reached.probe.admin()).await);
    closed.retain(|name| topic.is_none_or(|topic| topic == name));
    let text = match closed.len() {
        0 => return None,
        1 => format!("topic {} is closed by a copy", closed[0]),
        2..=NAMES_MAX => format!("topics {} are closed by a copy", closed.join(", ")),
        count => format!("{count} topics are closed by a copy: `ottla topic list` shows them"),
    };
    Some(Step::Topic.at(&reached.address).warning(text).evidence(CLOSED_MEANING).remedy(CLOSED_REMEDY))
}
