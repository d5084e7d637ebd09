//! Reads a user's groups from the claims of a verified token. A token whose groups cannot all be read is refused, because an ACL may deny
//! something to one of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

const MALFORMED: &str =
    "the claim in ottla.oauthbearer.groups.claim.name is neither a string nor a list of strings";
const OMITTED: &str =
    "the provider has replaced its groups by a link (_claim_names), usually because the user has too many";

/// The principals `Group:NAME`, in ascending order. A token without the claim has none.
pub(super) fn principals(claims: &Value, name: &str) -> Result<Arc<[String]>, &'static str> {
    // Other products take a JSONPath here.
    let name = name.strip_prefix("$.").unwrap_or(name);
    let listed = match find(claims, name) {
        None if claims["_claim_names"].get(name).is_some() => return Err(OMITTED),
        None | Some(Value::Null) => &[][..],
        Some(Value::Array(listed)) => listed,
        Some(single) => std::slice::from_ref(single),
    };
    let names: Option<BTreeSet<&str>> = listed.iter().map(Value::as_str).collect();
    Ok(names
        .ok_or(MALFORMED)?
        .iter()
        .filter(|name| !name.is_empty())
        .map(|name| format!("Group:{name}"))
        .collect())
}

/// A dot either belongs to a name, as in `https://example.com/groups`, or separates the names of nested objects.
fn find<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = |(dot, _): (usize, &str)| find(object.get(&path[..dot])?, &path[dot + 1..]);
    object.get(path).or_else(|| path.match_indices('.').find_map(nested))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_are_found_by_name_or_path_and_never_read_in_part() {
        let claims = json!({
            "groups": ["ops", "", "dev", "ops"],
            "https://example.com/team": "CN=a,O=b",
            "resource_access": {"shop.eu": {"roles": ["reader"]}},
            "mixed": ["ops", 7],
            "_claim_names": {"many": "src1"},
        });
        for (name, expected) in [
            ("groups", Ok("Group:dev Group:ops")),
            ("$.groups", Ok("Group:dev Group:ops")),
            ("https://example.com/team", Ok("Group:CN=a,O=b")),
            ("resource_access.shop.eu.roles", Ok("Group:reader")),
            ("realm_access.roles", Ok("")),
            ("resource_access", Err(MALFORMED)),
            ("mixed", Err(MALFORMED)),
            ("many", Err(OMITTED)),
        ] {
            assert_eq!(
                principals(&claims, name).map(|all| all.join(" ")),
                expected.map(str::to_owned),
                "{name}"
            );
        }
    }
}
