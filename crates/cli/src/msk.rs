//! Client files that authenticate to Amazon MSK with IAM. Both of their forms use OAUTHBEARER, which MSK offers on the port of
//! `AWS_MSK_IAM`.

mod token;

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail};
use jiff::Timestamp;
use ottla_bucket::AwsIdentity;
use ottla_client_sdk::OAuthLogin;
use ottla_protocol::sasl::OAUTHBEARER;
use ottla_protocol::settings::{jaas, properties, typed};
use ottla_protocol::text::printable;

const MECHANISM: &str = "AWS_MSK_IAM";
const HANDLER_KEYS: [&str; 2] = ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"];
/// Java classes, without their package, since some builds relocate it.
const HANDLER: &str = "IAMClientCallbackHandler";
const OAUTH_HANDLER: &str = "IAMOAuthBearerLoginCallbackHandler";
const AGENT: &str = concat!("ottla/", env!("CARGO_PKG_VERSION"));
const REGION_VARIABLES: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
const AMAZON_DOMAINS: [&str; 4] = [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".aws"];

/// What a client file says about IAM.
#[derive(Clone)]
pub struct MskIam {
    /// The last value of each key.
    settings: BTreeMap<String, String>,
}

impl MskIam {
    /// `None` if the file does not authenticate with IAM. Its syntax errors are reported when it is applied.
    pub fn find(text: &str) -> Option<MskIam> {
        let entries = properties::parse(text).ok()?.into_iter();
        let in_java = |key: String| if key == "sasl.mechanisms" { "sasl.mechanism".to_owned() } else { key };
        let iam = MskIam { settings: entries.map(|entry| (in_java(entry.key), entry.value)).collect() };
        let has_sasl = iam.get("security.protocol")?.to_ascii_uppercase().starts_with("SASL_");
        let mechanism = iam.get("sasl.mechanism")?;
        let has_handler = HANDLER_KEYS.iter().any(|key| iam.class(key) == Some(OAUTH_HANDLER));
        (has_sasl && (mechanism == MECHANISM || mechanism == OAUTHBEARER && has_handler)).then_some(iam)
    }

    /// The file's text for the client, which does not know `AWS_MSK_IAM`. The blank line ends a line that is continued.
    pub fn for_client(text: &str) -> String {
        format!("{text}\n\nsasl.mechanism={OAUTHBEARER}\n")
    }

    /// Signs a new token, with the credentials of that time, whenever the client needs one. This itself sends no request.
    ///
    /// # Errors
    /// An option that is not supported; no region; no source of credentials.
    pub fn login(
        &self,
        addresses: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<OAuthLogin> {
        self.refuse_other_handlers()?;
        let sts_region = self.sts_region().context("sasl.jaas.config")?;
        let mut variables: BTreeMap<_, _> = environment.filter(|(_, it)| !it.trim().is_empty()).collect();
        let region = region(addresses, &variables)?;
        // The credentials need a region only to find STS.
        match sts_region {
            Some(sts_region) => drop(variables.insert(REGION_VARIABLES[0].to_owned(), sts_region)),
            None => drop(variables.entry(REGION_VARIABLES[1].to_owned()).or_insert_with(|| region.clone())),
        }
        let identity = AwsIdentity::new(variables.into_iter()).map_err(|why| anyhow!("IAM: {why}"))?;
        Ok(OAuthLogin::from_fn(move || {
            let (identity, region) = (identity.clone(), region.clone());
            async move {
                let credential =
                    identity.credential().await.map_err(|why| format!("no AWS credentials: {why}"))?;
                Ok::<_, String>(token::sign(&credential, &region, Timestamp::now(), AGENT))
            }
        }))
    }

    /// Such a class would get its credentials elsewhere.
    fn refuse_other_handlers(&self) -> Result<()> {
        let is_other = |key: &&str| self.class(key).is_some_and(|it| ![HANDLER, OAUTH_HANDLER].contains(&it));
        match HANDLER_KEYS.into_iter().find(is_other) {
            Some(key) => {
                bail!("{key}: ottla cannot run a Java class: omit it to use the AWS_* variables")
            }
            None => Ok(()),
        }
    }

    /// The login module's only option that is supported. Others are refused, unless they have their default.
    fn sts_region(&self) -> Result<Option<String>> {
        let options = self.settings.get("sasl.jaas.config").map(|text| jaas::options(text.trim()));
        let mut options = options.transpose().map_err(|why| anyhow!(why))?.unwrap_or_default();
        let sts_region = options.remove("awsStsRegion").filter(|region| region != "aws-global");
        for (name, value) in &options {
            let advice = match (name.as_str(), value.as_str()) {
                ("awsDebugCreds" | "awsShouldUseFips", "false") | ("awsAddDefaultProviders", "true") => {
                    continue;
                }
                ("awsProfileName", _) => {
                    "omit it, and set the variables that `aws configure export-credentials --format env --profile NAME` prints"
                }
                (role, _) if role.starts_with("awsRole") => {
                    "omit all awsRole* options, and run ottla with the role's credentials: those of its container or instance, \
                     AWS_ROLE_ARN with AWS_WEB_IDENTITY_TOKEN_FILE, or the keys from `aws sts assume-role`"
                }
                ("awsShouldUseFips", _) => "omit it, and specify a FIPS endpoint in AWS_ENDPOINT_URL_STS",
                ("awsMskRegionProvider", _) => "omit it, and set AWS_REGION",
                _ => "omit it",
            };
            bail!("the option {} is not supported: {advice}", printable(name));
        }
        sts_region.map(|region| checked("awsStsRegion", &region)).transpose()
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(|value| typed::plain(value)).filter(|value| !value.is_empty())
    }

    fn class(&self, key: &str) -> Option<&str> {
        self.get(key)?.rsplit('.').next()
    }
}

/// The cluster's region. Its names count first, since the variables may be for a bucket elsewhere.
fn region(addresses: &[String], variables: &BTreeMap<String, String>) -> Result<String> {
    if let Some(region) = addresses.iter().find_map(|address| region_of_address(address)) {
        return Ok(region);
    }
    let set = REGION_VARIABLES.into_iter().find_map(|name| Some((name, variables.get(name)?)));
    let (name, region) = set.context("IAM: the brokers' names do not contain a region: set AWS_REGION")?;
    checked(name, typed::plain(region))
}

fn region_of_address(address: &str) -> Option<String> {
    let host = address.split(':').next()?.trim_end_matches('.').to_ascii_lowercase();
    let labels = AMAZON_DOMAINS.iter().find_map(|domain| host.strip_suffix(domain))?;
    // A cluster's own name comes earlier, and may look like a region.
    labels.rsplit('.').take(2).find(|label| is_region(label)).map(str::to_owned)
}

fn checked(name: &str, region: &str) -> Result<String> {
    match is_region(region) {
        true => Ok(region.to_owned()),
        false => bail!("{name} must be a region such as eu-west-1"),
    }
}

fn is_region(text: &str) -> bool {
    let Some((words, number)) = text.rsplit_once('-') else { return false };
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    words.contains('-') && words.split('-').all(is_word) && number.parse::<u8>().is_ok()
}

/// None of them sends a request.
#[cfg(test)]
mod tests {
    use super::*;

    const IAM: &str = "security.protocol=SASL_SSL\nsasl.mechanism=AWS_MSK_IAM\n";
    const KEYS: &str = "AWS_ACCESS_KEY_ID=dummy AWS_SECRET_ACCESS_KEY=hidden";

    fn variables(words: &str) -> BTreeMap<String, String> {
        let pairs = words.split(' ').filter_map(|word| word.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn only_files_that_authenticate_with_iam_are_found() {
        let oauth = "security.protocol=sasl_ssl\nsasl.mechanisms=OAUTHBEARER\n";
        for (text, is_found) in [
            (IAM.to_owned(), true),
            (format!("{oauth}{}=shaded.iam.{OAUTH_HANDLER} # ours", HANDLER_KEYS[0]), true),
            (format!("{oauth}{}=org.apache.OAuthBearerLoginCallbackHandler", HANDLER_KEYS[0]), false),
            (format!("{IAM}sasl.mechanisms=PLAIN"), false),
            (format!("{IAM}security.protocol=SSL"), false),
            ("sasl.mechanism=AWS_MSK_IAM".to_owned(), false),
        ] {
            assert_eq!(MskIam::find(&text).is_some(), is_found, "{text}");
        }
    }

    #[test]
    fn the_region_is_in_the_brokers_name_or_else_in_a_variable() {
        let both = "AWS_REGION=ap-south-1 AWS_DEFAULT_REGION=ap-south-2";
        for (host, words, expected) in [
            ("b-1.my-cluster-1.abc123.c2.kafka.eu-west-1.amazonaws.com", both, "eu-west-1"),
            ("boot-abc.c1.kafka-serverless.US-GOV-EAST-1.amazonaws.com.", "", "us-gov-east-1"),
            ("b-1.a.b.c2.kafka.cn-north-1.amazonaws.com.cn", "", "cn-north-1"),
            ("my-kafka-1.elb.us-east-2.amazonaws.com", "", "us-east-2"),
            ("my-kafka-1.example.com", both, "ap-south-1"),
            ("[::1]", "AWS_DEFAULT_REGION=ap-south-2", "ap-south-2"),
            ("kafka", "", "set AWS_REGION"),
            ("kafka", "AWS_REGION=eu-west-1a", "AWS_REGION must be a region such as eu-west-1"),
        ] {
            let found = region(&[format!("{host}:9098")], &variables(words));
            let found = found.unwrap_or_else(|error| error.to_string());
            assert_eq!(found.rsplit(": ").next(), Some(expected), "{host}");
        }
    }

    #[test]
    fn what_is_not_supported_is_refused_by_name_and_without_its_value() {
        let login = |more: &str, words: &str| {
            let iam = MskIam::find(&format!("{IAM}{more}")).unwrap();
            let variables = variables(&format!("AWS_REGION=eu-west-1 {words}"));
            iam.login(&[], variables.into_iter()).map(drop).map_err(|error| format!("{error:#}"))
        };
        let module = |options: &str| format!("sasl.jaas.config=a.IAMLoginModule required {options};");
        assert_eq!(login(&module("awsStsRegion=\"us-west-2\" awsDebugCreds=false"), KEYS), Ok(()));
        for (more, words, why) in [
            (module("awsProfileName=hidden"), KEYS, "awsProfileName is not supported: omit it, and set"),
            (module("awsRoleArn=hidden"), KEYS, "awsRoleArn is not supported: omit all awsRole*"),
            (module("awsRoleSecretAccessKey=hidden"), KEYS, "awsRoleSecretAccessKey is not supported"),
            (module("awsDebugCreds=true"), KEYS, "sasl.jaas.config: the option awsDebugCreds is not"),
            (module("awsFuture=hidden"), KEYS, "awsFuture is not supported"),
            (module("awsStsRegion=hidden"), KEYS, "awsStsRegion must be a region"),
            (module("hidden"), KEYS, "sasl.jaas.config: an option is not of the form"),
            (format!("{}=our.Own", HANDLER_KEYS[1]), KEYS, "handler.class: ottla cannot run a Java class"),
            (module(""), "AWS_PROFILE=hidden", "there are no credentials: set AWS_ACCESS_KEY_ID"),
        ] {
            let error = login(&more, words).unwrap_err();
            assert!(error.contains(why) && !error.contains("hidden"), "{more}: {error}");
        }
    }
}
