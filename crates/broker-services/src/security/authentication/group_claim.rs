//! Reads a user's groups from the claims of a verified token. A token whose groups cannot all be read is refused, because an ACL may deny
//! something to one of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

const MALFORMED: &str =
    "the claim in ottla.oauthbearer.groups.claim.name is neither a string nor a list of strings";
const NOT_AN_OBJECT: &str =
    "the path in ottla.oauthbearer.groups.claim.name leads through a claim that is not an object";
const OMITTED: &str =
    "the provider has omitted its groups (_claim_names or hasgroups), usually because the user has too many";

/// The principals `Group:NAME`, in ascending order. A token without the claim has none.
pub(super) fn principals(claims: &Value, name: &str) -> Result<Arc<[String]>, &'static str> {
    let listed = match find(claims, name)? {
        None | Some(Value::Null) => &[][..],
        Some(Value::Array(listed)) => listed,
        Some(single) => std::slice::from_ref(single),
    };
    if listed.is_empty() && is_omitted(claims, name) {
        return Err(OMITTED);
    }
    let names: Option<BTreeSet<&str>> = listed.iter().map(Value::as_str).collect();
    Ok(names
        .ok_or(MALFORMED)?
        .iter()
        .filter(|name| !name.is_empty())
        .map(|name| format!("Group:{name}"))
        .collect())
}

/// Whether the claims name a group, or have groups that cannot be read.
#[must_use]
pub fn has_groups(claims: &Value, name: &str) -> bool {
    !principals(claims, name).is_ok_and(|groups| groups.is_empty())
}

/// Whether the token says that the claim, or an object around it, has to be fetched from the provider.
fn is_omitted(claims: &Value, path: &str) -> bool {
    let is_linked = |name: &str| claims["_claim_names"].get(name).is_some();
    let has_groups = claims.get("hasgroups").is_some_and(|flag| *flag != false && *flag != "false");
    // Entra ID can be configured to put the groups into the claim `roles`.
    let is_overage = matches!(path, "groups" | "roles") && (has_groups || is_linked("groups"));
    is_overage || is_linked(path) || path.match_indices('.').any(|(dot, _)| is_linked(&path[..dot]))
}

/// A dot either belongs to a name, as in `https://example.com/groups`, or separates the names of nested objects.
fn find<'a>(object: &'a Value, path: &str) -> Result<Option<&'a Value>, &'static str> {
    // The groups may be in a list of objects, or in JSON that is encoded as a string.
    if object.get(0).is_some() || object.as_str().is_some_and(|text| text.starts_with(['{', '['])) {
        return Err(NOT_AN_OBJECT);
    }
    let nested = |(dot, _): (usize, &str)| find(object.get(&path[..dot])?, &path[dot + 1..]).transpose();
    object.get(path).map(Ok).or_else(|| path.match_indices('.').find_map(nested)).transpose()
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
            "teams": [{"name": "ops"}],
            "_claim_names": {"many": "src1"},
        });
        for (name, expected) in [
            ("groups", Ok("Group:dev Group:ops")),
            ("teams.name", Err(NOT_AN_OBJECT)),
            ("many.roles", Err(OMITTED)),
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

    #[test]
    fn a_token_with_too_many_groups_is_refused() {
        for (claims, name, expected) in [
            (json!({"hasgroups": true}), "groups", Err(OMITTED)),
            (json!({"hasgroups": "true", "groups": []}), "groups", Err(OMITTED)),
            (json!({"_claim_names": {"groups": "src1"}}), "roles", Err(OMITTED)),
            (json!({"hasgroups": true, "roles": ["ops"]}), "roles", Ok(1)),
            (json!({"hasgroups": true}), "teams", Ok(0)),
            (json!({"hasgroups": false}), "groups", Ok(0)),
            (json!({}), "groups", Ok(0)),
        ] {
            assert_eq!(principals(&claims, name).map(|all| all.len()), expected, "{name} in {claims}");
        }
    }
}
