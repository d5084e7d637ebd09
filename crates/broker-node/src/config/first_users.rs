//! `ottla.first.users`: users with SCRAM passwords that a new cluster starts with, since somebody has to be able to log in and create the
//! others. The format is that of `kafka-storage format --add-scram`.

use std::collections::BTreeMap;

use ottla_cluster::config::keys::broker::OTTLA_FIRST_USERS;
use ottla_protocol::sasl::{ITERATIONS_MAX, ITERATIONS_MIN, ScramMechanism};

use super::{ConfigError, Reader};

/// A user to be created.
#[derive(Clone, PartialEq, Eq)]
pub struct FirstUser {
    /// The SCRAM mechanism of the password.
    pub mechanism: ScramMechanism,
    /// The name.
    pub name: String,
    /// The password itself.
    pub password: String,
    /// Number of hash iterations.
    pub iterations: u32,
}

impl std::fmt::Debug for FirstUser {
    /// Without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name, self.mechanism.name())
    }
}

/// Reads the users.
///
/// # Errors
/// The first format error, without the text, which contains passwords.
pub fn read(r: &Reader<'_>) -> Result<Vec<FirstUser>, ConfigError> {
    let text = r.get(OTTLA_FIRST_USERS).unwrap_or_default();
    let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
    parts.map(user).collect::<Result<_, _>>().map_err(|why| {
        r.bad(
            OTTLA_FIRST_USERS.name,
            why,
            "write SCRAM-SHA-512=[name=NAME,password=PASSWORD], and separate several users by semicolons",
        )
    })
}

fn user(text: &str) -> Result<FirstUser, &'static str> {
    let (mechanism, rest) = text.split_once('=').ok_or("a user does not begin with a mechanism")?;
    let all = [ScramMechanism::Sha256, ScramMechanism::Sha512];
    let mechanism = all.into_iter().find(|known| known.name() == mechanism.trim());
    let mechanism = mechanism.ok_or("its mechanism is neither SCRAM-SHA-256 nor SCRAM-SHA-512")?;
    let fields = rest.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let fields = fields.ok_or("the text after the mechanism is not in brackets")?;
    let pairs: Option<BTreeMap<&str, &str>> =
        fields.split(',').map(|pair| pair.trim().split_once('=')).collect();
    let mut pairs = pairs.ok_or("the brackets contain something other than key=value")?;
    let name = pairs.remove("name").filter(|name| !name.is_empty()).ok_or("a user has no name")?;
    let password = pairs.remove("password").filter(|it| !it.is_empty()).ok_or("a user has no password")?;
    let iterations = pairs.remove("iterations").map_or(Ok(ITERATIONS_MIN), str::parse);
    let iterations = iterations.ok().filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count));
    let iterations = iterations.ok_or("its iterations are not between 4096 and 16384")?;
    if !pairs.is_empty() {
        return Err("a user has fields other than name, password and iterations");
    }
    Ok(FirstUser { mechanism, name: name.to_owned(), password: password.to_owned(), iterations })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_written_as_for_kafka_storage() {
        let alice = user("SCRAM-SHA-256=[name=alice,password=a=b,iterations=8192]").unwrap();
        let expected = ("alice", "a=b", 8192, ScramMechanism::Sha256);
        assert_eq!((&*alice.name, &*alice.password, alice.iterations, alice.mechanism), expected);
        assert_eq!(format!("{alice:?}"), "alice (SCRAM-SHA-256)");
        for wrong in [
            "alice",
            "PLAIN=[name=a,password=b]",
            "SCRAM-SHA-256=name=a,password=b",
            "SCRAM-SHA-256=[name=a]",
            "SCRAM-SHA-256=[password=b]",
            "SCRAM-SHA-256=[name=a,password=b,iterations=1]",
            "SCRAM-SHA-256=[name=a,password=b,salt=c]",
        ] {
            assert!(user(wrong).is_err(), "{wrong}");
        }
    }
}
