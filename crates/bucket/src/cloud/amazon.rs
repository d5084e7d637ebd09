//! A client of S3, from the variables of AWS's tools.

use std::sync::{Arc, OnceLock};

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};

use super::credentials::{Credentials, Expiry};
use super::http::Connector;
use super::variables::{Variables, checked_url, checked_word, is_plain, no_retries};
use super::{Client, Deletion, Service};

const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const STS_ENDPOINT: &str = "AWS_ENDPOINT_URL_STS";
/// Amazon's endpoints for S3 do not serve STS, as those of other servers do.
const AMAZON_DOMAINS: [&str; 5] =
    [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".amazonwebservices.com.cn", ".aws"];
/// The library puts these into headers and URLs unchecked.
const WORDS: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];
/// Each set of variables is a way to credentials. Without one, the library would ask the instance's metadata service.
const LOGINS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

pub(super) fn client(bucket: &str, variables: &Variables) -> Result<Client, String> {
    let builder = builder(bucket, variables)?;
    let store = builder.clone().build().map_err(|error| error.to_string())?;
    let builder =
        Box::new(builder.with_credentials(store.credentials().clone()).with_disable_bulk_delete(true));
    Ok(Client {
        store: Arc::new(store),
        server: variables.first(&ENDPOINTS).map(|(_, url)| url.to_owned()).unwrap_or_default(),
        deletion: Deletion::InBulk { builder, singly: OnceLock::new() },
    })
}

pub(super) fn builder(bucket: &str, variables: &Variables) -> Result<AmazonS3Builder, String> {
    check(variables)?;
    let plain = ENDPOINTS.iter().filter_map(|name| variables.get(name)).find(|url| is_plain(url));
    let mut builder = AmazonS3Builder::new()
        .with_client_options(variables.options(plain))
        .with_retry(no_retries())
        .with_http_connector(variables.connector());
    if sends_checksums(variables)? {
        // The signature needs this one anyway, and more servers know it than CRC-64.
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (key, _, value) in variables.known() {
        builder = builder.with_config(key, value);
    }
    // After the variables, since the library also knows AWS_BUCKET, which other programs set for their own bucket.
    builder = builder.with_bucket_name(bucket);
    if variables.get("AWS_ACCESS_KEY_ID").is_none() {
        let credentials = temporary_credentials(variables, builder.clone())?;
        builder = builder.with_credentials(Arc::new(credentials));
    }
    Ok(builder)
}

/// The library gives out its ways to credentials only as part of a client.
fn temporary_credentials(
    variables: &Variables,
    mut builder: AmazonS3Builder,
) -> Result<Credentials<AwsCredential>, String> {
    let expiry = Arc::<Expiry>::default();
    let mut connector = Connector { expiry: Some(expiry.clone()), ..variables.connector() };
    if let Some(url) = sts_endpoint(variables) {
        connector.allows_http = is_plain(url);
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, url);
    }
    let client = builder.with_http_connector(connector).build().map_err(|error| error.to_string())?;
    Ok(Credentials::new(Service::S3, client.credentials().clone(), expiry))
}

/// Who gets the token of a web identity; `None` for Amazon's STS in the region.
fn sts_endpoint(variables: &Variables) -> Option<&str> {
    let general = variables.get("AWS_ENDPOINT_URL").filter(|url| !is_amazons(url));
    variables.get(STS_ENDPOINT).or(general)
}

fn sends_checksums(variables: &Variables) -> Result<bool, String> {
    match variables.get("AWS_REQUEST_CHECKSUM_CALCULATION").map(str::to_ascii_lowercase).as_deref() {
        None | Some("when_supported") => Ok(true),
        Some("when_required") => Ok(false),
        Some(_) => Err("AWS_REQUEST_CHECKSUM_CALCULATION must be when_supported or when_required".to_owned()),
    }
}

fn is_amazons(url: &str) -> bool {
    let Ok(url) = reqwest::Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    // Customers' own servers have names there, too: those of load balancers and instances.
    let is_rented = host.split('.').any(|label| matches!(label, "elb" | "compute" | "compute-1"));
    !is_rented && AMAZON_DOMAINS.iter().any(|domain| host.ends_with(domain))
}

fn check(variables: &Variables) -> Result<(), String> {
    let set = |name| Some((name, variables.get(name)?));
    let sts = variables.get("AWS_WEB_IDENTITY_TOKEN_FILE").map(|_| STS_ENDPOINT);
    for (name, url) in ENDPOINTS.into_iter().chain(sts).filter_map(set) {
        checked_url(name, url)?;
    }
    for (name, word) in WORDS.into_iter().filter_map(set) {
        checked_word(name, word)?;
    }
    let has_login = LOGINS.iter().any(|names| names.iter().all(|name| variables.get(name).is_some()));
    let asks_instance =
        variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|is| is.eq_ignore_ascii_case("false"));
    if has_login || asks_instance {
        return Ok(());
    }
    Err("there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (`aws configure export-credentials \
         --format env` prints those of a profile), or AWS_EC2_METADATA_DISABLED=false for the role of this EC2 instance"
        .to_owned())
}

/// None of them sends a request.
#[cfg(test)]
mod tests {
    use super::super::server::{KEYS, environment};
    use super::*;

    #[test]
    fn sts_has_its_own_endpoint_or_else_the_general_one_unless_that_is_amazons() {
        let chosen =
            |words: &str| sts_endpoint(&Variables::new(Service::S3, environment(words))).map(str::to_owned);
        for (url, is_chosen) in [
            ("http://127.0.0.1:9000", true),
            ("https://s3.amazonaws.com.example.test", true),
            ("https://notamazonaws.com/s3.amazonaws.com", true),
            ("https://minio-1.eu-west-1.elb.amazonaws.com", true),
            ("https://S3.eu-west-1.AmazonAWS.com.:443/", false),
            ("https://bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com", false),
            ("https://s3.cn-north-1.amazonaws.com.cn", false),
        ] {
            let general = format!("AWS_ENDPOINT_URL={url}");
            assert_eq!(chosen(&general).as_deref(), is_chosen.then_some(url), "{url}");
            assert_eq!(
                chosen(&format!("{general} {STS_ENDPOINT}=https://sts.test")).unwrap(),
                "https://sts.test"
            );
        }
        assert_eq!(chosen("AWS_ENDPOINT_URL_S3=https://s3.test"), None);
    }

    #[test]
    fn no_variable_replaces_the_bucket_of_the_address() {
        for name in ["AWS_BUCKET", "AWS_BUCKET_NAME"] {
            let variables = Variables::new(Service::S3, environment(&format!("{KEYS} {name}=pictures")));
            let bucket = builder("backups", &variables).unwrap().get_config_value(&AmazonS3ConfigKey::Bucket);
            assert_eq!(bucket.as_deref(), Some("backups"), "{name}");
        }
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
            match check(&Variables::new(Service::S3, environment(words))) {
                Ok(()) => assert!(is_enough, "{words}"),
                Err(why) => assert!(!is_enough && why.contains("set AWS_ACCESS_KEY_ID"), "{words}: {why}"),
            }
        }
    }
}
