//! A place in an S3 bucket. No message from here contains a secret.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore as _, ObjectStoreExt as _, PutMode, PutPayload};
use ottla_protocol::text::printable;

use super::place::{Entry, Flaw, MISSING, oversized};
use crate::error::Error;

/// Of one request, unless `AWS_TIMEOUT` is set. The library's 30 s are too few for many chunks at once on a slow line.
const TIMEOUT: &str = "5m";

const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// The library puts these into headers and URLs unchecked.
const WORDS: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];
/// Each set of variables is a way to credentials. Without one, the library would ask the instance's metadata service.
const LOGINS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

type Variables = BTreeMap<String, String>;

#[derive(Clone)]
pub(super) struct Bucket {
    store: Arc<AmazonS3>,
    prefix: Path,
    url: String,
}

impl Bucket {
    /// `location` is `BUCKET/PREFIX`.
    pub(super) fn new(
        location: &str,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, Error> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if bucket.is_empty() || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
            return Err(Error::Refused(
                "s3://BUCKET/PREFIX needs the name of a bucket; a server belongs into AWS_ENDPOINT_URL, and keys into \
                 AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                    .to_owned(),
            ));
        }
        let url = format!("s3://{}", printable(location));
        let refused = |why: String| Error::Refused(format!("cannot use {url}: {}", printable(&why)));
        let prefix = Path::parse(prefix.trim_matches('/')).map_err(|error| refused(error.to_string()))?;
        let variables = variables(environment);
        check(&variables).map_err(refused)?;

        // Who writes `http://` means it.
        let is_plain =
            ENDPOINTS.iter().filter_map(|name| variables.get(*name)).any(|url| url.starts_with("http://"));
        let mut builder = AmazonS3Builder::new()
            .with_allow_http(is_plain)
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), TIMEOUT);
        for (name, value) in &variables {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        let store = builder.with_bucket_name(bucket).build().map_err(|error| refused(error.to_string()))?;
        Ok(Self { store: Arc::new(store), prefix, url })
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        let listing = self.store.list_with_delimiter(Some(&self.path(directory))).await;
        let entries = listing.map_err(|error| self.failed(error))?.objects.into_iter().map(|object| Entry {
            name: object.location.filename().unwrap_or_default().to_owned(),
            bytes: object.size,
            modified_ms: object.last_modified.timestamp_millis(),
        });
        Ok(entries.collect())
    }

    pub(super) async fn read(&self, name: &str, bytes_max: u64) -> Result<Result<Bytes, Flaw>, Error> {
        match self.store.get(&self.path(name)).await {
            Ok(object) if object.meta.size > bytes_max => Ok(Err(oversized(object.meta.size, bytes_max))),
            Ok(object) => object.bytes().await.map(Ok).map_err(|error| self.failed(error)),
            Err(object_store::Error::NotFound { .. }) => Ok(Err(MISSING.to_owned())),
            Err(error) => Err(self.failed(error)),
        }
    }

    pub(super) async fn write(&self, name: &str, contents: Bytes) -> Result<(), Error> {
        self.store.put(&self.path(name), contents.into()).await.map(drop).map_err(|error| self.failed(error))
    }

    pub(super) async fn mark(&self, name: &str) -> Result<bool, Error> {
        match self.store.put_opts(&self.path(name), PutPayload::new(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            // The user has set AWS_CONDITIONAL_PUT=disabled.
            Err(object_store::Error::NotImplemented { .. }) => {
                self.write(name, Bytes::new()).await.map(|()| true)
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    /// Of a server's answer only code and message are told: the rest may repeat the request, with its token.
    fn failed(&self, error: object_store::Error) -> Error {
        let text = error.to_string();
        let Some(code) = element(&text, "Code") else {
            return Error::Store { place: self.url.clone(), source: Box::new(error) };
        };
        let answer =
            printable(&format!("{code}: {}", element(&text, "Message").unwrap_or_default())).into_owned();
        match code {
            "NoSuchBucket" => Error::NotFound(format!("the bucket of {} does not exist", self.url)),
            "InternalError" | "ServiceUnavailable" | "SlowDown" | "RequestTimeout" => Error::Store {
                place: self.url.clone(),
                source: Box::new(object_store::Error::Generic { store: "S3", source: answer.into() }),
            },
            _ => Error::Refused(format!("cannot use {}: {answer}", self.url)),
        }
    }
}

/// Those of AWS. An empty one is not set, and a secret from a file may end in a line break.
fn variables(environment: impl Iterator<Item = (String, String)>) -> Variables {
    let trimmed = environment.map(|(name, value)| (name, value.trim().to_owned()));
    trimmed.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect()
}

fn check(variables: &Variables) -> Result<(), String> {
    let all_of =
        |allowed: &str, text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || allowed.contains(c));
    for (name, value) in variables {
        if ENDPOINTS.contains(&name.as_str()) {
            let rest = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://"));
            if !rest.is_some_and(|rest| !rest.is_empty() && all_of("-._~:/[]", rest)) {
                return Err(format!("{name} must be like https://HOST:PORT, without a user or a password"));
            }
        } else if WORDS.contains(&name.as_str()) && !value.chars().all(|c| c.is_ascii_graphic()) {
            return Err(format!("{name} contains a blank or a character that cannot be sent"));
        }
    }
    let has_login = LOGINS.iter().any(|names| names.iter().all(|name| variables.contains_key(*name)));
    let asks_instance =
        variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|is| is.eq_ignore_ascii_case("false"));
    if has_login || asks_instance {
        return Ok(());
    }
    Err("there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (`aws configure export-credentials \
         --format env` prints those of a profile), or AWS_EC2_METADATA_DISABLED=false for the role of this EC2 instance"
        .to_owned())
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

/// None of them sends a request.
#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str =
        "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=hunter2 AWS_ENDPOINT_URL=http://127.0.0.1:1";

    fn environment(words: &str) -> impl Iterator<Item = (String, String)> {
        let pairs = words.split(' ').filter_map(|word| word.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
    }

    #[test]
    fn credentials_come_only_from_where_the_environment_says() {
        for (words, is_enough) in [
            ("", false),
            (KEYS, true),
            ("AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=", false),
            ("AWS_PROFILE=work", false),
            ("AWS_ROLE_ARN=role", false),
            ("AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE=token", true),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/role", true),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:1", false),
            ("AWS_EC2_METADATA_DISABLED=true", false),
            ("AWS_EC2_METADATA_DISABLED=false", true),
        ] {
            match check(&variables(environment(words))) {
                Ok(()) => assert!(is_enough, "{words}"),
                Err(why) => assert!(!is_enough && why.contains("set AWS_ACCESS_KEY_ID"), "{words}: {why}"),
            }
        }
    }

    #[test]
    fn secrets_are_not_repeated() {
        for (location, more) in [
            ("id:hunter2@bucket/prefix", ""),
            ("bucket", "AWS_ENDPOINT_URL=http://id:hunter2@127.0.0.1:1"),
            ("bucket", "AWS_SESSION_TOKEN=hunter2\nhunter2"),
        ] {
            let error = Bucket::new(location, environment(&format!("{KEYS} {more}"))).err().unwrap();
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
        let bucket = Bucket::new("bucket/a b/c//", environment(KEYS)).unwrap();
        assert_eq!(bucket.path("backups/1.json").as_ref(), "a b/c/backups/1.json");
        let answer =
            "<Error><Code>InvalidToken</Code><Message>Bad.</Message><Token-0>hunter2</Token-0></Error>";
        let error = bucket.failed(object_store::Error::Generic { store: "S3", source: answer.into() });
        assert_eq!(error.to_string(), "cannot use s3://bucket/a b/c//: InvalidToken: Bad.");
    }
}
