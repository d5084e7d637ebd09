//! `ottla acl`: lists, adds and removes access control entries.

use std::net::IpAddr;
use std::process::ExitCode;

use anyhow::{Error, Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use ottla_admin::acls::{check_operation, check_resource};
use ottla_admin::error::PlanError;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::principals::{after_type, check_principal};
use ottla_client_sdk::{Acl, AclFilter, ErrorCode, Operation, PatternType, Permission, ResourceType};
use ottla_protocol::text::printable;
use serde::Serialize;

use crate::failure::{NotFound, shell_word};
use crate::output::{Column, Highlight};
use crate::session::Session;

/// Arguments of `acl`.
#[derive(Debug, Args)]
pub struct AclArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: AclCommand,
}

/// What to do with access control entries.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Lists ACLs, optionally only those of a user or a group of users, or those that apply to a resource
    #[command(after_help = "Examples:
  ottla acl list alice
  ottla acl list --topic orders")]
    List(AclFilterArgs),
    /// Adds ACLs that allow or deny operations on resources for a user or a group of users
    #[command(after_help = "Examples:
  ottla acl add alice --allow write --topic orders                     alice produces
  ottla acl add bob --allow read --topic 'orders*' --group readers     bob consumes
  ottla acl add --principal-group ops --allow all --topic '*'          members of ops manage topics
  ottla acl add '*' --deny delete --topic audit                        nobody deletes")]
    Add {
        /// The user name, or * for all users
        #[arg(value_parser = user_principal, required_unless_present = "principal_group")]
        who: Option<String>,
        /// Instead of a user: the users whose OAuth token names this group (the principal Group:NAME); * for any group
        #[arg(long, value_name = "NAME", value_parser = group_principal, conflicts_with = "who")]
        principal_group: Option<String>,
        /// Operations to allow
        #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', required_unless_present = "deny")]
        allow: Vec<OperationArg>,
        /// Operations to deny, even if other ACLs allow them
        #[arg(long, value_enum, ignore_case = true, value_delimiter = ',')]
        deny: Vec<OperationArg>,
        /// The resources.
        #[command(flatten)]
        resources: ResourceArgs,
        /// Only for connections from this address, or from a network such as 10.0.0.0/8
        #[arg(long, default_value = "*", value_parser = host)]
        host: String,
    },
    /// Removes the ACLs of a user, a group of users or a resource
    #[command(after_help = "Example:
  ottla acl remove alice --topic orders")]
    Remove {
        /// Which entries.
        #[command(flatten)]
        which: AclFilterArgs,
        /// Removes all ACLs
        #[arg(long, conflicts_with_all = ["who", "principal_group"])]
        all: bool,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// Which entries.
#[derive(Debug, Args)]
pub struct AclFilterArgs {
    /// Only the ACLs of this user; * selects those that apply to all users
    #[arg(value_parser = user_principal)]
    who: Option<String>,
    /// Only the ACLs of this group of users (the principal Group:NAME)
    #[arg(long, value_name = "NAME", value_parser = group_principal, conflicts_with = "who")]
    principal_group: Option<String>,
    /// For which resources.
    #[command(flatten)]
    resources: ResourceArgs,
}

impl AclFilterArgs {
    fn principal(&self) -> Option<&str> {
        self.who.as_deref().or(self.principal_group.as_deref())
    }
}

/// The resources of entries.
#[derive(Debug, Args)]
pub struct ResourceArgs {
    /// A topic name, NAME* for a prefix, or * for all topics
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group; NAME* and * as for --topic
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// A transactional id; NAME* and * as for --topic
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
}

/// [`Operation`] on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OperationArg {
    /// All operations
    All,
    /// Consume, commit offsets, join a group
    Read,
    /// Produce
    Write,
    /// Create topics
    Create,
    /// Delete topics, records or groups
    Delete,
    /// Change partitions, users and ACLs
    Alter,
    /// View a resource and its state; implied by read, write, delete and alter
    Describe,
    /// View settings
    #[value(aliases = ["describe_configs", "DescribeConfigs"])]
    DescribeConfigs,
    /// Change settings
    #[value(aliases = ["alter_configs", "AlterConfigs"])]
    AlterConfigs,
    /// Requests between brokers
    #[value(aliases = ["cluster_action", "ClusterAction"])]
    ClusterAction,
    /// Produce idempotently; not needed by users who may write to a topic
    #[value(aliases = ["idempotent_write", "IdempotentWrite"])]
    IdempotentWrite,
}

impl OperationArg {
    /// `None` for the operations that have no effect in Ottla.
    pub fn of(operation: Operation) -> Option<OperationArg> {
        OperationArg::value_variants().iter().copied().find(|it| Operation::from(*it) == operation)
    }

    pub fn word(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }
}

impl From<OperationArg> for Operation {
    fn from(operation: OperationArg) -> Operation {
        match operation {
            OperationArg::All => Operation::All,
            OperationArg::Read => Operation::Read,
            OperationArg::Write => Operation::Write,
            OperationArg::Create => Operation::Create,
            OperationArg::Delete => Operation::Delete,
            OperationArg::Alter => Operation::Alter,
            OperationArg::Describe => Operation::Describe,
            OperationArg::DescribeConfigs => Operation::DescribeConfigs,
            OperationArg::AlterConfigs => Operation::AlterConfigs,
            OperationArg::ClusterAction => Operation::ClusterAction,
            OperationArg::IdempotentWrite => Operation::IdempotentWrite,
        }
    }
}

/// Adds the type: `alice` is short for `User:alice`. Any other colon is part of the name, also in `Group:ops`.
pub fn principal(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("expected a user name, or *".to_owned()),
        name => Ok(format!("User:{name}")),
    }
}

/// Adds the type: `ops` is short for `Group:ops`.
pub fn group_principal(text: &str) -> Result<String, String> {
    match text.strip_prefix("Group:").unwrap_or(text) {
        "" => Err("expected a group name".to_owned()),
        name => Ok(format!("Group:{name}")),
    }
}

/// Like [`principal`], but `Group:ops` is refused: a user with that name is written `User:Group:ops`.
fn user_principal(text: &str) -> Result<String, String> {
    match after_type(text, "Group") {
        Some(name) => {
            Err(format!("expected a user name; for a group, use --principal-group {}", shell_word(name)))
        }
        None => principal(text),
    }
}

/// An entry for anything but an address would silently apply to nobody. Members of groups are shown as `/10.0.0.7`.
pub fn host(text: &str) -> Result<String, String> {
    let host = text.strip_prefix('/').unwrap_or(text);
    let address = host.split(['/', '%']).next().unwrap_or(host);
    match host == "*" || address.parse::<IpAddr>().is_ok() {
        true => Ok(host.to_owned()),
        false => {
            Err("expected an IP address, a network or *, such as 10.0.0.7 or 10.0.0.0/8; host names are not supported".to_owned())
        }
    }
}

/// Refuses an entry that is hardly meant, since it would apply to nobody or to nothing.
pub fn check_effect(who: &str, patterns: &[ResourcePattern<'_>]) -> Result<()> {
    check_principal(who).map_err(Error::msg)?;
    let check = |it: &ResourcePattern<'_>| check_resource(it.resource_type, it.pattern_type, it.name);
    patterns.iter().try_for_each(check).map_err(Error::msg)
}

/// A resource pattern from the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourcePattern<'a> {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: &'a str,
}

impl ResourceArgs {
    fn patterns(&self) -> Vec<ResourcePattern<'_>> {
        let mut patterns = Vec::new();
        let lists = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        for (resource_type, texts) in lists {
            patterns.extend(texts.iter().map(|text| ResourcePattern::new(resource_type, text)));
        }
        if self.cluster {
            patterns.push(ResourcePattern::cluster());
        }
        patterns
    }
}

/// The only name of the resource type cluster.
const CLUSTER_NAME: &str = "kafka-cluster";

impl<'a> ResourcePattern<'a> {
    pub fn cluster() -> ResourcePattern<'a> {
        ResourcePattern::new(ResourceType::Cluster, CLUSTER_NAME)
    }

    /// `NAME*` means all names that begin with NAME; `*` alone is Kafka's own notation for all names.
    pub fn new(resource_type: ResourceType, text: &'a str) -> ResourcePattern<'a> {
        match text.strip_suffix('*') {
            Some(name) if !name.is_empty() => {
                ResourcePattern { resource_type, pattern_type: PatternType::Prefixed, name }
            }
            _ => ResourcePattern { resource_type, pattern_type: PatternType::Literal, name: text },
        }
    }

    /// `NAME*` also selects an entry with that literal name, which other tools can add and which could not be removed otherwise.
    fn is_of(&self, acl: &Acl) -> bool {
        self.resource_type == acl.resource_type
            && self.notation() == notation(acl.pattern_type, &acl.resource)
    }

    fn notation(&self) -> String {
        notation(self.pattern_type, self.name)
    }
}

fn notation(pattern_type: PatternType, name: &str) -> String {
    match pattern_type {
        PatternType::Literal => name.to_owned(),
        PatternType::Prefixed => format!("{name}*"),
    }
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: AclCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        AclCommand::List(which) => {
            let acls = find(&which, session).await?;
            let is_all = which.principal().is_none() && which.resources.patterns().is_empty();
            let empty = if is_all {
                "no ACLs; create one with `ottla acl add`"
            } else {
                "no ACLs match; `ottla acl list` shows all ACLs"
            };
            show(&acls, empty, session)?;
        }
        AclCommand::Add { who, principal_group, allow, deny, resources, host } => {
            let who = who.or(principal_group).expect("the parser requires one of them");
            check_effect(&who, &resources.patterns())?;
            let acls = applicable(&entries(&who, (&allow, &deny), &resources.patterns(), &host))?;
            if acls.is_empty() {
                bail!("a resource is required: use --topic, --group, --transactional-id or --cluster");
            }
            add(&acls, session).await?;
            show(&acls, "", session)?;
        }
        AclCommand::Remove { which, all, yes } => remove(&which, all, yes, session).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Keeps the entries whose operation applies to their resource, so that `--allow read,write --topic t --group g` adds three. An operation
/// or a resource that is left without any entry is refused.
fn applicable(acls: &[Acl]) -> Result<Vec<Acl>> {
    let check = |acl: &Acl| check_operation(acl.resource_type, acl.operation);
    let kept = Vec::from_iter(acls.iter().filter(|acl| check(acl).is_ok()).cloned());
    for acl in acls {
        let alike = || kept.iter().filter(|it| it.permission == acl.permission);
        if !alike().any(|it| it.operation == acl.operation)
            || !alike().any(|it| it.resource_type == acl.resource_type)
        {
            check(acl).map_err(Error::msg)?;
        }
    }
    Ok(kept)
}

/// The cluster accepts or refuses each entry on its own. So the denials come first, and an error shows which entries exist.
async fn add(acls: &[Acl], session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let (denials, grants): (Vec<_>, Vec<_>) =
        acls.iter().cloned().partition(|acl| acl.permission == Permission::Deny);
    for part in [denials, grants].iter().filter(|part| !part.is_empty()) {
        let Err(error) = admin.create_acls(part).await else { continue };
        let mut existing = match acls {
            [first, _, ..] if error.code() != Some(ErrorCode::ClusterAuthorizationFailed) => {
                briefly(PATIENCE, admin.list_acls(&AclFilter::all().principal(&first.principal)))
                    .await
                    .unwrap_or_default()
            }
            _ => Vec::new(),
        };
        existing.retain(|acl| acls.contains(acl));
        if existing.is_empty() {
            bail!(error);
        }
        show(&existing, "", session)?;
        bail!(PlanError::PartlyDone { done: "only the listed ACLs exist now".to_owned(), error });
    }
    Ok(())
}

pub fn entries(
    who: &str,
    (allow, deny): (&[OperationArg], &[OperationArg]),
    patterns: &[ResourcePattern<'_>],
    host: &str,
) -> Vec<Acl> {
    let mut acls = Vec::new();
    for ResourcePattern { resource_type, pattern_type, name } in patterns {
        let allowed =
            allow.iter().map(|operation| Acl::allow(who, (*operation).into(), *resource_type, name));
        let denied = deny.iter().map(|operation| Acl::deny(who, (*operation).into(), *resource_type, name));
        acls.extend(allowed.chain(denied).map(|acl| match pattern_type {
            PatternType::Literal => acl.from_host(host),
            PatternType::Prefixed => acl.prefixed().from_host(host),
        }));
    }
    acls
}

/// Finds the selected entries. For a resource these are all that apply to it, including those with patterns.
async fn find(which: &AclFilterArgs, session: &Session) -> Result<Vec<Acl>> {
    let mut filter = AclFilter::all();
    if let Some(who) = which.principal() {
        filter = filter.principal(who);
    }
    let patterns = which.resources.patterns();
    if patterns.is_empty() {
        return Ok(session.admin().list_acls(&filter).await?);
    }
    let mut acls = Vec::new();
    for pattern in patterns {
        let filter = filter.clone().resource_type(pattern.resource_type);
        acls.extend(match pattern.pattern_type {
            PatternType::Literal => session.admin().list_acls(&filter.counting_for(pattern.name)).await?,
            PatternType::Prefixed => session
                .admin()
                .list_acls(&filter)
                .await?
                .into_iter()
                .filter(|acl| pattern.is_of(acl))
                .collect(),
        });
    }
    acls.sort();
    acls.dedup();
    Ok(acls)
}

async fn remove(which: &AclFilterArgs, all: bool, yes: bool, session: &mut Session) -> Result<()> {
    let patterns = which.resources.patterns();
    if which.principal().is_none() && patterns.is_empty() && !all {
        bail!(
            "no ACLs are selected: specify a user, --principal-group, a resource such as --topic or --group, or --all"
        );
    }
    // Entries that apply to a topic may also apply to others, so only those with exactly this name are removed.
    let mut acls = find(which, session).await?;
    acls.retain(|acl| patterns.is_empty() || patterns.iter().any(|one| one.is_of(acl)));
    if acls.is_empty() {
        bail!(NotFound("no ACL matches: `ottla acl list` shows all ACLs".to_owned()));
    }
    if let Some(one) = patterns.iter().find(|one| !acls.iter().any(|acl| one.is_of(acl))) {
        let (kind, name) = (one.resource_type.name(), one.notation());
        bail!(NotFound(format!("no ACL matches {kind} {name}, so none was removed")));
    }
    // If the command is interrupted, no grant has lost the denial that limits it.
    acls.sort_by_key(|acl| acl.permission == Permission::Deny);
    let texts: Vec<String> = acls.iter().map(|acl| format!("  {}\n", in_words(acl))).collect();
    // Removing all entries of a user is meant to take access away, but a removed denial can grant some.
    let may_widen = !all && patterns.is_empty() && acls.iter().any(|acl| acl.permission == Permission::Deny);
    if may_widen && !yes && !crate::session::can_ask() {
        bail!(
            "nothing was removed: the entries include a denial, whose removal can grant access. Name the resources, or add --yes"
        );
    }
    session.confirm(&format!("{}remove these?", texts.concat()), yes)?;
    for acl in &acls {
        session.admin().delete_acls(&AclFilter::exactly(acl)).await?;
        let sentence = format!("removed: {}", in_words(acl));
        session.out.done(&Row { result: Some("removed"), ..Row::of(acl) }, &sentence)?;
    }
    Ok(())
}

/// An entry as text for a terminal. Control characters are replaced, since they could hide parts of the entry.
fn in_words(acl: &Acl) -> String {
    printable(&acl.to_string()).into_owned()
}

/// An entry in a list.
#[derive(Serialize)]
pub struct Row<'a> {
    principal: &'a str,
    permission: &'static str,
    operation: &'static str,
    resource_type: &'static str,
    /// In the notation of the command line.
    resource: String,
    pattern_type: &'static str,
    host: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'static str>,
}

impl Row<'_> {
    pub fn of(acl: &Acl) -> Row<'_> {
        Row {
            principal: &acl.principal,
            permission: acl.permission.name(),
            operation: acl.operation.name(),
            resource_type: acl.resource_type.name(),
            resource: notation(acl.pattern_type, &acl.resource),
            pattern_type: acl.pattern_type.name(),
            host: &acl.host,
            result: None,
        }
    }
}

fn show(acls: &[Acl], empty: &str, session: &mut Session) -> Result<()> {
    let rows: Vec<Row> = acls.iter().map(Row::of).collect();
    let columns = [
        Column::new("principal", "WHO"),
        Column::new("permission", "MAY").highlight(|permission| {
            match permission == Permission::Deny.name() {
                true => Highlight::Bad,
                false => Highlight::Plain,
            }
        }),
        Column::new("operation", "DO"),
        Column::new("resource_type", "WITH"),
        Column::new("resource", "NAME"),
        Column::new("host", "FROM"),
        Column::new("pattern_type", "PATTERN"),
    ];
    Ok(session.out.rows(&columns, &rows, empty)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_right_that_counts_can_be_given() {
        let given: Vec<Operation> =
            OperationArg::value_variants().iter().map(|operation| (*operation).into()).collect();
        // Entries for delegation tokens and transactions have no effect.
        let without = [Operation::CreateTokens, Operation::DescribeTokens, Operation::TwoPhaseCommit];
        for operation in Operation::ALL {
            assert_ne!(given.contains(operation), without.contains(operation), "{operation}");
        }
    }

    #[test]
    fn an_entry_cannot_hide_from_who_removes_it() {
        let acl = Acl::allow("User:eve\u{1b}[2K\r", Operation::All, ResourceType::Cluster, "");
        assert_eq!(in_words(&acl), "User:eve [2K  may ALL the cluster");
    }

    #[test]
    fn names_are_people_and_stars_are_many() {
        assert_eq!(principal("alice").as_deref(), Ok("User:alice"));
        assert_eq!(principal("*").as_deref(), Ok("User:*"));
        assert_eq!(principal("User:alice").as_deref(), Ok("User:alice"));
        assert_eq!(principal("User:*").as_deref(), Ok("User:*"));
        assert_eq!(principal("team:alice").as_deref(), Ok("User:team:alice"));
        assert!(principal("").is_err() && principal("User:").is_err());
        let patterns =
            [ResourcePattern::new(ResourceType::Topic, "a*"), ResourcePattern::new(ResourceType::Group, "*")];
        let acls =
            entries("User:bob", (&[OperationArg::Read], &[OperationArg::Delete]), &patterns, "10.0.0.1");
        let texts: Vec<String> = acls.iter().map(ToString::to_string).collect();
        let expected = [
            "User:bob may READ topics that begin with a from 10.0.0.1",
            "User:bob may not DELETE topics that begin with a from 10.0.0.1",
            "User:bob may READ all groups from 10.0.0.1",
            "User:bob may not DELETE all groups from 10.0.0.1",
        ];
        assert_eq!(texts, expected);
    }

    #[test]
    fn operations_and_hosts_are_taken_as_they_are_shown() {
        for given in OperationArg::value_variants() {
            let operation = Operation::from(*given);
            assert_eq!(OperationArg::from_str(operation.name(), true).map(Operation::from), Ok(operation));
        }
        assert_eq!(host("/10.0.0.7").as_deref(), Ok("10.0.0.7"));
    }

    #[test]
    fn an_entry_that_would_apply_to_nothing_is_refused() {
        let check = |who, topic| check_effect(who, &[ResourcePattern::new(ResourceType::Topic, topic)]);
        for (who, topic) in [("User:*", "*"), ("User:CN=*.example.com,O=*", "a.*"), ("User:team:a", "a_b-1")]
        {
            assert!(check(who, topic).is_ok(), "{who} {topic}");
        }
        for (who, topic) in [("User:app-*", "a"), ("User:user:a", "a"), ("User:a", "a,b"), ("User:a", "*-eu")]
        {
            assert!(check(who, topic).is_err(), "{who} {topic}");
        }
        assert!(["*", "::1", "10.0.0.0/8"].map(host).iter().all(Result::is_ok));
        assert!(["db1", "10.0.*", "10.0.0.7:9092"].map(host).iter().all(Result::is_err));
    }
}
