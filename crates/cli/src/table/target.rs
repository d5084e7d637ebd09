//! The arguments that select topics and locate their tables.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ottla_admin::internal_topics::{SCHEMAS_TOPIC, is_internal};
use ottla_client_sdk::Topic;
use ottla_protocol::settings::typed;
use ottla_table::{CatalogAuth, Listing, RestOptions, Selection, Tables, Warehouse, default_group, sql_name};

use crate::failure::{NOT_FOUND, UNHEALTHY};
use crate::login;
use crate::output::remark;
use crate::patterns::Patterns;
use crate::session::Session;
use crate::settings::read_text;
use crate::settings::variable;

#[derive(Debug, Args)]
pub struct TargetArgs {
    /// Topic names, or regular expressions that match whole names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Excludes this topic, or those that match this regular expression; may be repeated
    #[arg(long, value_name = "TOPIC")]
    exclude_topic: Vec<String>,
    /// The location of tables without a catalog: a directory, or s3://, gs:// or az://BUCKET/PREFIX
    #[arg(
        long,
        value_name = "LOCATION",
        required_unless_present = "catalog",
        conflicts_with = "CatalogArgs"
    )]
    to: Option<String>,
    /// The namespace of the tables, such as shop or company.shop
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// The table's name, for a single topic [default: the topic's name in lower case, with underscores]
    #[arg(long, value_name = "NAME", value_parser = table_name)]
    table: Option<String>,
    #[command(flatten)]
    rest: CatalogArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "REST catalog")]
struct CatalogArgs {
    /// The URL of an Iceberg REST catalog
    #[arg(long, value_name = "URL", requires = "namespace")]
    catalog: Option<String>,
    /// The warehouse, if the catalog has several
    #[arg(long, value_name = "NAME")]
    warehouse: Option<String>,
    /// Authenticates with the bearer token in this file, which is read for each request; OTTLA_CATALOG_TOKEN
    /// can contain the token itself
    #[arg(long, value_name = "FILE", group = "catalog_auth")]
    catalog_token_file: Option<PathBuf>,
    /// Authenticates with OAuth client credentials; the secret is read from OTTLA_CATALOG_SECRET or the terminal
    #[arg(long, value_name = "ID", group = "catalog_auth")]
    catalog_client_id: Option<String>,
    /// Reads the client's secret from this file
    #[arg(long, value_name = "FILE", requires = "catalog_client_id")]
    catalog_secret_file: Option<PathBuf>,
    /// The OAuth token endpoint [default: the catalog's own]
    #[arg(long, value_name = "URL", requires = "catalog_client_id")]
    catalog_oauth_endpoint: Option<String>,
    /// The OAuth scope to request [default: catalog, or PRINCIPAL_ROLE:ALL if that is invalid]
    #[arg(long, value_name = "SCOPE", requires = "catalog_client_id")]
    catalog_scope: Option<String>,
    /// Signs requests with AWS credentials for this service, such as glue or s3tables
    #[arg(long, value_name = "SERVICE", group = "catalog_auth")]
    catalog_sigv4: Option<String>,
    /// Trusts only the certificate authorities in this file for the catalog, instead of the system's
    #[arg(long, value_name = "FILE")]
    catalog_ca: Option<PathBuf>,
    /// Sends this header with each request to the catalog; may be repeated; put headers with secrets into
    /// OTTLA_CATALOG_HEADERS instead, one on each line
    #[arg(long, value_name = "NAME=VALUE")]
    catalog_header: Vec<String>,
    /// Creates new tables in URL/NAMESPACE/TABLE [default: where the catalog chooses, or else in the namespace's
    /// location]
    #[arg(long, value_name = "URL")]
    location: Option<String>,
    /// Creates new tables without partitioning by day, for a catalog that rejects it
    #[arg(long)]
    unpartitioned: bool,
}

#[derive(Debug, Args)]
pub struct GroupArgs {
    /// The consumer group in which writers report their lag and state [default: ottla-table-NAME-HASH, derived
    /// from the destination]
    #[arg(short, long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
}

pub struct Target {
    pub tables: Tables,
    pub listing: Listing,
    /// Whether a TOPIC argument matches no topic. This has been reported.
    pub has_unmatched: bool,
    pub destination: String,
    pub default_group: String,
}

impl TargetArgs {
    pub async fn open(&self, session: &Session) -> Result<Target> {
        let warehouse = self.warehouse()?;
        let destination = warehouse.to_string();
        let label = self.namespace.as_deref().or(destination.rsplit('/').next()).unwrap_or_default();
        let parts = [&self.rest.warehouse, &self.namespace, &self.table]
            .map(|part| part.as_deref().unwrap_or_default());
        let default_group = default_group(label, &format!("{destination} {}", parts.join(" ")));

        let (wanted, excluded) =
            (patterns("TOPIC", &self.topics)?, patterns("--exclude-topic", &self.exclude_topic)?);
        let names = self.topics.clone();
        let includes = Box::new(move |topic: &Topic| {
            let must_be_named = is_internal(topic) || topic.name.as_str() == SCHEMAS_TOPIC;
            let is_eligible = !must_be_named || names.iter().any(|name| name == topic.name.as_str());
            is_eligible && wanted.matches(&topic.name) && !excluded.matches(&topic.name)
        });
        let tables =
            Tables::new(&session.client, warehouse, Selection { includes, table: self.table.clone() });
        let listing = tables.list().await?;
        ensure!(
            self.table.is_none() || listing.len() <= 1,
            "--table requires a single topic, but {} are selected; sync that topic with a separate command",
            listing.len()
        );
        let found: Vec<&String> = listing.keys().collect();
        let has_unmatched = patterns("TOPIC", &self.topics)?.remark_on_unmatched(&self.topics, &found);
        if has_unmatched {
            remark("ottla: if the topic exists, check that this user has the Read permission on it");
        }
        Ok(Target { tables, listing, has_unmatched, destination, default_group })
    }

    fn warehouse(&self) -> Result<Warehouse> {
        let (variables, namespace) = (ottla_bucket::environment().collect(), self.namespace.as_deref());
        let warehouse = match &self.to {
            Some(to) => Warehouse::at(to, namespace, variables),
            None => Warehouse::rest(self.rest.options()?, namespace.unwrap_or_default(), variables),
        };
        warehouse.map_err(|error| anyhow!(error))
    }
}

impl CatalogArgs {
    fn options(&self) -> Result<RestOptions> {
        let auth = if let Some(path) = &self.catalog_token_file {
            // A wrong path is reported at the start, and not for each table.
            read_credential(path, "token")?;
            CatalogAuth::TokenFile(typed::path(path))
        } else if let Some(client_id) = self.catalog_client_id.clone() {
            let secret = match (&self.catalog_secret_file, variable("OTTLA_CATALOG_SECRET")) {
                (Some(path), _) => read_credential(path, "secret")?,
                (None, Some(secret)) => secret,
                (None, None) => login::ask(&format!("secret for {client_id}: "))
                    .context("use --catalog-secret-file FILE, or set OTTLA_CATALOG_SECRET")?,
            };
            let (token_url, scope) = (self.catalog_oauth_endpoint.clone(), self.catalog_scope.clone());
            CatalogAuth::OAuth { client_id, secret, token_url, scope }
        } else if let Some(service) = self.catalog_sigv4.clone() {
            CatalogAuth::SigV4 { service }
        } else {
            variable("OTTLA_CATALOG_TOKEN").map_or(CatalogAuth::None, CatalogAuth::Token)
        };
        let (url, ca_file) =
            (self.catalog.clone().unwrap_or_default(), self.catalog_ca.as_ref().map(typed::path));
        let secret_headers = variable("OTTLA_CATALOG_HEADERS").unwrap_or_default();
        let mut headers = self.catalog_header.clone();
        headers.extend(secret_headers.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned));
        Ok(RestOptions {
            url,
            warehouse: self.warehouse.clone(),
            auth,
            ca_file,
            headers,
            location: self.location.clone(),
            is_unpartitioned: self.unpartitioned,
        })
    }
}

/// Unlike a password, a generated credential does not begin or end with a space.
fn read_credential(path: &Path, noun: &str) -> Result<String> {
    let text = read_text(&typed::path(path))?;
    ensure!(!text.trim().is_empty(), "{}: the file contains no {noun}", path.display());
    Ok(text.trim().to_owned())
}

pub fn exit_code(is_success: bool, has_unmatched: bool) -> ExitCode {
    match (is_success, has_unmatched) {
        (false, _) => ExitCode::from(UNHEALTHY),
        (true, true) => ExitCode::from(NOT_FOUND),
        (true, false) => ExitCode::SUCCESS,
    }
}

/// A valid topic name matches only itself: `a.b` must not select `a_b`, which has the same table name.
fn patterns(option: &str, texts: &[String]) -> Result<Patterns> {
    let is_name = |text: &str| text.chars().all(|sign| sign.is_ascii_alphanumeric() || "._-".contains(sign));
    let escaped = texts.iter().map(|text| if is_name(text) { regex::escape(text) } else { text.clone() });
    Patterns::of_option(option, &escaped.collect::<Vec<_>>())
}

fn table_name(text: &str) -> Result<String, String> {
    match sql_name(text) {
        name if name == text => Ok(name),
        name => Err(format!("use lower-case letters, digits and underscores, as in {name}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_around_a_credential_are_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(read_credential(file.path(), "token").unwrap_err().to_string().ends_with("no token"));
        std::fs::write(&file, "abc \r\n\n").unwrap();
        assert_eq!(read_credential(file.path(), "secret").unwrap(), "abc");
    }
}
