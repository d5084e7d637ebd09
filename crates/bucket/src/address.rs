//! Reads the text that names a place. What an env file, a crontab or a manifest has garbled would otherwise be the name of a new directory
//! or a part of the keys, and the backup would be complete where nobody looks for it.

use std::borrow::Cow;
use std::path::Path;

use ottla_protocol::text::printable;

use crate::cloud::Service;
use crate::place::Purpose;

/// Takes what stands before it as it is written.
const LITERAL: &str = "/.";
const QUOTES: [char; 9] = ['"', '\'', '`', '“', '”', '‘', '’', '<', '>'];
const SCHEMES: [&str; 8] = ["s3", "s3a", "s3n", "gs", "az", "http", "https", "file"];
const DOMAINS: [&str; 4] = [".amazonaws.com", ".googleapis.com", ".windows.net", ".cloudflarestorage.com"];
/// How other programs and slips of the hand begin a bucket's address.
const SPELLINGS: [(Service, &[&str]); 3] = [
    (Service::S3, &["s3:", "s3a:", "s3n:", "s3//", "s3;", "arn:aws:s3:::"]),
    (Service::Google, &["gs:", "gcs:", "gs//", "gs;", "https://storage.googleapis.com/"]),
    (Service::Azure, &["az:", "azure:", "azblob:", "abfs:", "abfss:", "wasb:", "wasbs:", "az//", "az;"]),
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Address<'a> {
    Directory(Cow<'a, str>),
    Bucket { service: Service, name: &'a str, prefix: &'a str },
}

impl Address<'_> {
    /// The error quotes nothing that may be a password.
    pub(super) fn parse(text: &str, purpose: Purpose) -> Result<Address<'_>, String> {
        let usage = match purpose {
            Purpose::Backups => {
                "a place of backups is a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX"
            }
            Purpose::Tiering => {
                "a place of tiered storage is file:///DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX"
            }
        };
        Address::parse_with_usage(text, usage, purpose == Purpose::Backups)
    }

    pub(super) fn parse_with_usage<'a>(
        text: &'a str,
        usage: &str,
        allows_relative: bool,
    ) -> Result<Address<'a>, String> {
        let literal = text.strip_suffix(LITERAL);
        let location = Service::ALL
            .into_iter()
            .find_map(|service| Some((service, after(literal.unwrap_or(text), service.scheme())?)));
        if let Some(doubt) = doubt(text, location.is_some()).filter(|_| literal.is_none()) {
            let likely = likely(text).map(|likely| format!("; did you mean {}?", printable(&likely)));
            return Err(format!(
                "{usage}, but this one {doubt}{} (If it is meant as it is written, end it with {LITERAL})",
                likely.as_deref().unwrap_or(".")
            ));
        }
        let Some((service, location)) = location else {
            let path = match path_of_url(text) {
                Some(path) if literal.is_none() => decoded(path).ok_or_else(|| {
                    format!("{usage}, but this one has a % that stands for no character: write %25 for it")
                })?,
                path => path.unwrap_or(text).into(),
            };
            // A broker that is started elsewhere would find its bucket empty.
            if !allows_relative && !Path::new(&*path).is_absolute() {
                return Err(format!("{usage}, but this one is a relative path"));
            }
            return Ok(Address::Directory(path));
        };
        let (name, prefix) = location.split_once('/').unwrap_or((location, ""));
        // With a dot, it is the host of a storage account.
        let signs = if service == Service::Azure { "-" } else { "-._" };
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c)) {
            let why = match service {
                Service::S3 => {
                    "s3://BUCKET/PREFIX needs the name of a bucket; a server belongs into AWS_ENDPOINT_URL, and keys into \
                     AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                }
                Service::Google => {
                    "gs://BUCKET/PREFIX needs the name of a bucket; a server belongs into GOOGLE_BASE_URL"
                }
                Service::Azure => {
                    "az://CONTAINER/PREFIX needs the name of a container; its storage account belongs into AZURE_STORAGE_ACCOUNT"
                }
            };
            return Err(why.to_owned());
        }
        Ok(Address::Bucket { service, name, prefix })
    }
}

/// Of `file:///DIR` (RFC 8089).
fn path_of_url(text: &str) -> Option<&str> {
    let path = after(text, "file://localhost").or_else(|| after(text, "file://"))?;
    let rest = path.strip_prefix('/')?;
    Some(if cfg!(windows) && rest.get(1..2) == Some(":") { rest } else { path })
}

/// Programs that make such URLs write `%20` for a blank.
fn decoded(path: &str) -> Option<Cow<'_, str>> {
    // The library would leave a stray `%` as it is.
    let is_escape = |part: &str| part.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8().ok()?;
    (path.split('%').skip(1).all(is_escape) && !decoded.contains(char::is_control)).then_some(decoded)
}

/// Why the text can hardly be meant.
fn doubt(text: &str, is_bucket: bool) -> Option<&'static str> {
    Some(if text.trim().is_empty() {
        "is empty"
    } else if text.starts_with(is_invisible)
        || text.ends_with(is_invisible)
        || text.contains(char::is_control)
    {
        "has blanks around it, or an invisible character"
    } else if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        "has quotes or brackets around it"
    } else if has_variable(text) {
        "has a variable or a command that no shell has expanded"
    } else if text.starts_with('~') {
        "begins with a ~ that no shell has expanded to the home directory"
    } else if is_bucket && text.contains(['?', '#']) {
        "has options, which belong into variables such as AWS_REGION, AWS_ENDPOINT_URL and AZURE_STORAGE_SAS_TOKEN"
    } else if path_of_url(text).is_some() {
        if !text.contains(['?', '#']) {
            return None;
        }
        "has options or a comment, which a directory does not take"
    } else if after(text, "file:").is_some() {
        "needs three slashes, as in file:///DIR"
    } else if !is_bucket && is_remote(text) {
        "looks like another address (for another store that speaks S3, set AWS_ENDPOINT_URL)"
    } else {
        return None;
    })
}

fn is_invisible(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
}

/// As shells, Kubernetes, templates and Windows write them.
fn has_variable(text: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    let mut between_percents =
        text.rsplit_once('%').into_iter().flat_map(|(before, _)| before.split('%').skip(1));
    text.split('$').skip(1).any(|rest| rest.starts_with(|c| is_letter(c) || c == '{' || c == '('))
        || between_percents.any(|name| name.len() > 2 && name.chars().all(is_letter))
        || text.contains("{{")
        || text.contains('`')
}

/// A URL, or what scp and rclone take.
fn is_remote(text: &str) -> bool {
    let first = text.split(['/', '\\']).next().unwrap_or_default().to_ascii_lowercase();
    let has_host = first.split_once(':').is_some_and(|(before, behind)| {
        let is_drive = before.len() == 1 && before != ".";
        let digits = |chars: &mut dyn Iterator<Item = char>| chars.take_while(char::is_ascii_digit).count();
        let is_time_of_day = digits(&mut before.chars().rev()) >= 2 && digits(&mut behind.chars()) == 2;
        !is_drive && !is_time_of_day
    });
    has_host
        || text.contains("://")
        || SCHEMES.contains(&first.trim_end_matches(';')) && text[first.len()..].starts_with("//")
        || DOMAINS.iter().any(|domain| first.ends_with(domain))
        || cfg!(unix) && text.starts_with(r"\\")
}

/// The place that a doubtful text is nearest to.
fn likely(text: &str) -> Option<String> {
    let bare = text.trim_matches(|c| is_invisible(c) || QUOTES.contains(&c));
    let of_bucket = SPELLINGS
        .iter()
        .find_map(|(service, starts)| Some((service, starts.iter().find_map(|start| after(bare, start))?)));
    let likely = match of_bucket {
        Some((service, location)) => {
            format!(
                "{}{}",
                service.scheme(),
                location.trim_start_matches(['/', '\\']).split(['?', '#']).next()?
            )
        }
        None => match after(bare, "file:") {
            Some(path)
                if path_of_url(bare).is_none() && !path.starts_with('.') && !path.starts_with("//.") =>
            {
                format!("file:///{}", path.trim_start_matches('/'))
            }
            _ => bare.to_owned(),
        },
    };
    (!text.contains('@') && doubt(&likely, of_bucket.is_some()).is_none()).then_some(likely)
}

fn after<'a>(text: &'a str, scheme: &str) -> Option<&'a str> {
    text.split_at_checked(scheme.len())
        .filter(|(start, _)| start.eq_ignore_ascii_case(scheme))
        .map(|(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_garbled_place_is_refused_with_the_likely_spelling() {
        let of_bucket = [
            "\"s3://b/p\"",
            "'s3://b/p'",
            "“s3://b/p”",
            " s3://b/p",
            "s3://b/p\r",
            "\u{feff}s3://b/p",
            "s3://b/p?region=x",
            "s3://b/p#x",
            "s3:/b/p",
            "s3:b/p",
            "s3//b/p",
            "s3a://b/p",
            r"s3:\\b/p",
            "arn:aws:s3:::b/p",
        ];
        let pairs = of_bucket.map(|text| (text, "s3://b/p"));
        for (text, meant) in pairs.into_iter().chain([
            ("gcs://b/p", "gs://b/p"),
            ("'gs://b/p'", "gs://b/p"),
            ("https://storage.googleapis.com/b/p", "gs://b/p"),
            ("abfss://b/p", "az://b/p"),
            ("az://b/p?sig=s", "az://b/p"),
            ("file://mnt/b", "file:///mnt/b"),
            ("file:/mnt/b", "file:///mnt/b"),
            ("'file:///mnt/b'", "file:///mnt/b"),
            ("\"/mnt/b\"", "/mnt/b"),
            ("/mnt/b ", "/mnt/b"),
        ]) {
            let why = Address::parse(text, Purpose::Backups).unwrap_err();
            assert!(why.contains(&format!("did you mean {meant}?")), "{text}: {why}");
        }
        for text in [
            "",
            "gs://",
            "az://b@account.dfs.core.windows.net/p",
            "az://account.blob.core.windows.net/b",
            "https://account.blob.core.windows.net/b?sig=hunter2",
            "https://host/b",
            "minio:9000/b",
            "10.0.0.11:9000/b",
            "host:/srv",
            "remote:b",
            "b.s3.amazonaws.com/p",
            "/mnt/s3://b",
            "PLACE=s3://b",
            "~/b",
            "$PLACE",
            "/mnt/${HOST}",
            "s3://b/$(date +%F)",
            "s3://b/`date`/p",
            "%PLACE%",
            "{{ place }}",
            "me:hunter2@host:/srv",
            "s3://id:hunter2@b/p",
            "\"s3://id:hunter2@b\"",
            "s3://b?key=hunter2",
            "s3://",
            "file://./b",
            "file://me:hunter2@host/b",
            "file:///b?key=hunter2",
            "file:///${DIR}",
            "file:///5%",
            "file:///a%00",
        ] {
            let why = Address::parse(text, Purpose::Backups).unwrap_err();
            assert!(!why.contains("did you mean") || why.contains("s3://b?"), "{text}: {why}");
            assert!(!why.contains("hunter2"), "{why}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_brokers_directory_is_a_url_or_an_absolute_path() {
        for (text, path) in [
            ("file:///mnt/b", "/mnt/b"),
            ("FILE://localhost/mnt/b/", "/mnt/b/"),
            ("file:///a%20b/%C3%A4 c", "/a b/ä c"),
            ("file:///5%/.", "/5%/."),
            ("/a%20b", "/a%20b"),
        ] {
            assert_eq!(Address::parse(text, Purpose::Tiering), Ok(Address::Directory(path.into())));
        }
        let why = Address::parse("bucket/prefix", Purpose::Tiering).unwrap_err();
        assert!(why.contains("file:///DIR") && why.contains("relative"), "{why}");
    }

    #[test]
    fn usual_names_and_those_that_are_meant_are_taken() {
        for text in [
            "b",
            ".",
            "s3",
            "s3/b",
            "my backups/ä",
            "C:/b",
            "b-2026-01-31T12:00:00Z",
            "/mnt/a:b",
            "./a:b",
            "5%",
            "c$/b",
            "~/.",
        ] {
            assert_eq!(Address::parse(text, Purpose::Backups), Ok(Address::Directory(text.into())));
        }
        for (text, prefix) in [("S3://b", ""), ("s3://b/a b/12:00/", "a b/12:00/"), ("s3://b/p?x/.", "p?x")] {
            assert_eq!(
                Address::parse(text, Purpose::Backups),
                Ok(Address::Bucket { service: Service::S3, name: "b", prefix })
            );
        }
        for (text, service) in [("gs://b/p", Service::Google), ("AZ://b/p", Service::Azure)] {
            assert_eq!(
                Address::parse(text, Purpose::Tiering),
                Ok(Address::Bucket { service, name: "b", prefix: "p" })
            );
        }
    }
}
