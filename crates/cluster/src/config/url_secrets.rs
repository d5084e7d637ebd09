//! Hides the credentials in a setting's value that is a URL. Such a key is not sensitive, since operators need to see the host and path.

const HIDDEN: &str = "[hidden]";

/// The value without the user, the password and the query of a URL in it. Any other value is returned unchanged.
///
/// The URL need not be valid: a password with an unescaped `/`, `?` or `@` is hidden as well.
#[must_use]
pub fn hide(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.to_owned() };
    // If a slash comes before any colon, the `@` is a part of the path.
    let is_user = |before: &str| before.split_once('/').is_none_or(|(authority, _)| authority.contains(':'));
    let (user, place) = match rest.rsplit_once('@') {
        // The `@` may be inside of the query, and then the secret continues behind it.
        Some((before, _)) if is_user(before) && before.contains('?') => {
            return format!("{scheme}://{HIDDEN}");
        }
        Some((before, place)) if is_user(before) => (format!("{HIDDEN}@"), place),
        Some(_) | None => (String::new(), rest),
    };
    match place.split_once('?') {
        Some((place, _query)) => format!("{scheme}://{user}{place}?{HIDDEN}"),
        None => format!("{scheme}://{user}{place}"),
    }
}

#[cfg(test)]
mod tests {
    use super::hide;

    #[test]
    fn the_user_the_password_and_the_query_are_hidden() {
        for (value, expected) in [
            ("https://ann:secret@idp:8443/keys", "https://[hidden]@idp:8443/keys"),
            ("https://secret@idp", "https://[hidden]@idp"),
            ("s3://key:se/cr@et@bucket/prefix", "s3://[hidden]@bucket/prefix"),
            ("https://idp/keys?token=secret", "https://idp/keys?[hidden]"),
            ("https://idp/keys?token=se@cret", "https://idp/keys?[hidden]"),
            ("https://idp:8443/keys?token=se@cret", "https://[hidden]"),
            ("https://ann:secret@idp/keys?token=secret", "https://[hidden]@idp/keys?[hidden]"),
        ] {
            assert_eq!(hide(value), expected);
        }
    }

    #[test]
    fn other_values_are_unchanged() {
        for value in [
            "A://:9092,B://[::1]:9093",
            "1@db1:9093",
            "file:///data/a@b",
            "s3://bucket/a@b",
            "RULE:(.*?)@x/$1/",
        ] {
            assert_eq!(hide(value), value);
        }
    }
}
