//! `ottla quota`: lists, sets and deletes client quotas, and shows which ones apply to a client.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use ottla_admin::principals::check_quota_entity;
use ottla_admin::units::{self, per_second};
use ottla_client_sdk::{Quota, QuotaEntity, QuotaKey, QuotaName};
use serde_json::{Value, json};

use crate::failure::NotFound;
use crate::output::Column;
use crate::session::Session;

/// Arguments of `quota`.
#[derive(Debug, Args)]
pub struct QuotaArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: QuotaCommand,
}

/// What to do with quotas.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Lists quotas, optionally only those of a user, a client id or an IP address
    List(EntityArgs),
    /// Sets the given quotas and leaves others unchanged; each broker enforces them independently
    #[command(after_help = "Examples:
  ottla quota set alice --produce 10MiB --fetch 20MiB         all clients of alice together
  ottla quota set alice --client-id backup --fetch 1MiB       one of her programs
  ottla quota set --default-user --request-percentage 50      each user without such a quota
  ottla quota set --default-ip --connections 20               each address")]
    Set {
        /// For whom.
        #[command(flatten)]
        who: EntityArgs,
        /// The values.
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Deletes the quotas that are set for exactly this user, client id or address
    #[command(after_help = "Example:
  ottla quota delete alice --only produce")]
    Delete {
        /// Whose.
        #[command(flatten)]
        who: EntityArgs,
        /// Only quotas of these kinds
        #[arg(long, value_enum, value_delimiter = ',', value_name = "KIND")]
        only: Vec<KindArg>,
    },
    /// Shows which quota of each kind applies to a user's client, and the entity that it is configured on
    #[command(after_help = "Example:
  ottla quota resolve alice --client-id billing")]
    Resolve {
        /// The user name; ANONYMOUS for unauthenticated clients
        #[arg(value_parser = user_name, default_value = "ANONYMOUS")]
        user: String,
        /// The client id; if omitted, a client id without its own quotas is assumed
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
    },
}

/// Whom quotas are set for.
#[derive(Debug, Args)]
pub struct EntityArgs {
    /// The user that the quota applies to (--user is the user that runs the command)
    #[arg(value_parser = user_name)]
    user: Option<String>,
    /// Each user without a quota of their own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Clients with this client.id
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// Each client id without a quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// Connections from this IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = OF_CLIENTS)]
    ip: Option<String>,
    /// Each address without a quota of its own
    #[arg(long, conflicts_with = "ip", conflicts_with_all = OF_CLIENTS)]
    default_ip: bool,
}

/// The arguments that cannot be combined with an address.
const OF_CLIENTS: [&str; 4] = ["user", "default_user", "client_id", "default_client_id"];

/// The values of quotas.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct LimitArgs {
    /// Bytes per second that may be produced, such as 10MiB
    #[arg(long, value_name = "BYTES", value_parser = byte_rate)]
    produce: Option<f64>,
    /// Bytes per second that may be fetched
    #[arg(long, value_name = "BYTES", value_parser = byte_rate)]
    fetch: Option<f64>,
    /// Request handling time, as a percentage of one thread
    #[arg(long, value_name = "PERCENT", value_parser = percentage)]
    request_percentage: Option<f64>,
    /// Partitions per second that may be created or deleted
    #[arg(long, value_name = "RATE", value_parser = mutation_rate)]
    mutations: Option<f64>,
    /// New connections per second; only for addresses
    #[arg(long, value_name = "RATE", value_parser = connection_rate)]
    connections: Option<i32>,
}

/// [`QuotaKey`] on the command line, named after the options of `set`, or as in JSON.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum KindArg {
    #[value(alias = "producer_byte_rate")]
    Produce,
    #[value(alias = "consumer_byte_rate")]
    Fetch,
    #[value(alias = "request_percentage")]
    RequestPercentage,
    #[value(alias = "controller_mutation_rate")]
    Mutations,
    #[value(alias = "connection_creation_rate")]
    Connections,
}

impl KindArg {
    fn key(self) -> QuotaKey {
        match self {
            KindArg::Produce => QuotaKey::ProducerByteRate,
            KindArg::Fetch => QuotaKey::ConsumerByteRate,
            KindArg::RequestPercentage => QuotaKey::RequestPercentage,
            KindArg::Mutations => QuotaKey::ControllerMutationRate,
            KindArg::Connections => QuotaKey::ConnectionCreationRate,
        }
    }
}

/// Removes the type: quotas name users without it, unlike access control entries.
pub fn user_name(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("expected a user name".to_owned()),
        name => Ok(name.to_owned()),
    }
}

pub fn byte_rate(text: &str) -> Result<f64, String> {
    match units::parse_bytes(per_second(text))? {
        0 => Err("must be at least 1".to_owned()),
        bytes => Ok(bytes as f64),
    }
}

pub fn connection_rate(text: &str) -> Result<i32, String> {
    let rate = per_second(text).parse().ok().filter(|rate| *rate > 0);
    rate.ok_or_else(|| format!("expected a whole number from 1 to {}", i32::MAX))
}

pub fn percentage(text: &str) -> Result<f64, String> {
    positive(text.strip_suffix('%').unwrap_or(text))
}

pub fn mutation_rate(text: &str) -> Result<f64, String> {
    positive(per_second(text))
}

fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    number.ok_or_else(|| "expected a number greater than 0".to_owned())
}

/// What tables show for a default, and for a part that is not named. A name that is one of these has a backslash before it.
const DEFAULT: &str = "<default>";
const ABSENT: &str = "-";

/// The reverse of [`cell`].
pub fn name_in(cell: String) -> Option<QuotaName> {
    match (cell.as_str(), cell.strip_prefix('\\')) {
        (DEFAULT, _) => Some(QuotaName::Default),
        (ABSENT, _) => None,
        (_, Some(name @ (DEFAULT | ABSENT))) => Some(QuotaName::Given(name.to_owned())),
        _ => Some(QuotaName::Given(cell)),
    }
}

pub fn cell(name: &QuotaName) -> String {
    match name.given() {
        None => DEFAULT.to_owned(),
        Some(name @ (DEFAULT | ABSENT)) => format!("\\{name}"),
        Some(name) => name.to_owned(),
    }
}

impl EntityArgs {
    /// Without parts if nobody is named.
    fn filter(self) -> QuotaEntity {
        let name = |given: Option<String>, is_default: bool| {
            given.and_then(name_in).or(is_default.then_some(QuotaName::Default))
        };
        let mut entity = QuotaEntity::default();
        entity.user = name(self.user, self.default_user);
        entity.client_id = name(self.client_id, self.default_client_id);
        entity.ip = name(self.ip, self.default_ip);
        entity
    }

    fn entity(self) -> Result<QuotaEntity> {
        let entity = self.filter();
        if entity == QuotaEntity::default() {
            bail!(
                "an entity is required: specify a user name, --client-id, --ip, or a default such as --default-user"
            );
        }
        Ok(entity)
    }
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: QuotaCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        QuotaCommand::List(who) => {
            let filter = who.filter();
            let quotas = session.admin().list_quotas(&filter).await?;
            let is_all = filter == QuotaEntity::default();
            let empty = if is_all {
                "no quotas; create one with `ottla quota set`"
            } else {
                "no such quotas; `ottla quota list` shows all"
            };
            show(&quotas, empty, session)?;
        }
        QuotaCommand::Set { who, limits } => set(who, &limits, session).await?,
        QuotaCommand::Delete { who, only } => delete(&who.entity()?, &only, session).await?,
        QuotaCommand::Resolve { user, client_id } => {
            let all = session.admin().list_quotas(&QuotaEntity::default()).await?;
            let applying = QuotaKey::ALL.iter().filter_map(|key| {
                let of_key = all.iter().filter(|quota| quota.key == *key);
                let ranked = of_key
                    .filter_map(|quota| Some((rank(&quota.entity, &user, client_id.as_deref())?, quota)));
                ranked.min_by_key(|(rank, _)| *rank).map(|(_, quota)| quota.clone())
            });
            show(&applying.collect::<Vec<_>>(), "no quota applies", session)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(who: EntityArgs, limits: &LimitArgs, session: &mut Session) -> Result<()> {
    let entity = who.entity()?;
    check_quota_entity(&entity, "--default-user or --default-client-id").map_err(anyhow::Error::msg)?;
    let given = [
        (KindArg::Produce, limits.produce),
        (KindArg::Fetch, limits.fetch),
        (KindArg::RequestPercentage, limits.request_percentage),
        (KindArg::Mutations, limits.mutations),
        (KindArg::Connections, limits.connections.map(f64::from)),
    ];
    let values: Vec<_> = given.iter().filter_map(|(kind, value)| Some((kind.key(), (*value)?))).collect();
    if values.iter().any(|(key, _)| (*key == QuotaKey::ConnectionCreationRate) != entity.ip.is_some()) {
        bail!("use --connections for addresses, and the other quotas for users and client ids");
    }
    session.admin().set_quotas(&entity, &values).await?;
    values.into_iter().try_for_each(|(key, value)| tell("set", &entity, key, value, session))
}

async fn delete(entity: &QuotaEntity, only: &[KindArg], session: &mut Session) -> Result<()> {
    let mut quotas = session.admin().list_quotas(entity).await?;
    // The cluster has compared the names, and may spell an address differently.
    let parts = |entity: &QuotaEntity| (entity.user.is_some(), entity.client_id.is_some());
    quotas.retain(|quota| {
        let is_selected = only.is_empty() || only.iter().any(|kind| kind.key() == quota.key);
        is_selected && parts(&quota.entity) == parts(entity)
    });
    if quotas.is_empty() || only.iter().any(|kind| quotas.iter().all(|quota| quota.key != kind.key())) {
        bail!(NotFound(format!(
            "{entity}: no such quota is set, so none was deleted: `ottla quota list` shows all quotas"
        )));
    }
    let keys: Vec<QuotaKey> = quotas.iter().map(|quota| quota.key).collect();
    session.admin().delete_quotas(entity, &keys).await?;
    quotas.iter().try_for_each(|quota| tell("deleted", &quota.entity, quota.key, quota.value, session))
}

/// The precedence of an entity's quotas for a client, where the lowest wins; `None` if they do not apply to it.
fn rank(entity: &QuotaEntity, user: &str, client_id: Option<&str>) -> Option<(u8, u8)> {
    let of = |part: &Option<QuotaName>, name: Option<&str>| match part.as_ref().map(QuotaName::given) {
        Some(Some(given)) => (Some(given) == name).then_some(0),
        Some(None) => Some(1),
        None => Some(2),
    };
    of(&entity.user, Some(user)).zip(of(&entity.client_id, client_id)).filter(|_| entity.ip.is_none())
}

/// A quota for programs. As on the wire, a default is null, and a part that the entity does not have is missing.
fn json_row(entity: &QuotaEntity, key: QuotaKey, value: f64) -> Value {
    // Whole numbers are written without a fraction.
    let whole = value as u64;
    let value = if whole as f64 == value { json!(whole) } else { json!(value) };
    let mut row = json!({"key": key.name(), "value": value});
    for (field, name) in parts(entity) {
        row[field] = json!(name.given());
    }
    row
}

fn parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &QuotaName)> {
    let all = [("user", &entity.user), ("client_id", &entity.client_id), ("ip", &entity.ip)];
    all.into_iter().filter_map(|(field, name)| name.as_ref().map(|name| (field, name)))
}

/// The kind and the value for people, in the words of `set`.
pub fn in_words(key: QuotaKey, value: f64) -> (String, String) {
    let kind = KindArg::value_variants().iter().find(|kind| kind.key() == key);
    let kind = kind.and_then(ValueEnum::to_possible_value);
    let limit = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
            format!("{}/s", units::exact_bytes_text(value).unwrap_or_else(|| format!("{value}B")))
        }
        QuotaKey::RequestPercentage => format!("{value}%"),
        _ => format!("{value}/s"),
    };
    (kind.as_ref().map_or(key.name(), |kind| kind.get_name()).to_owned(), limit)
}

fn tell(result: &str, entity: &QuotaEntity, key: QuotaKey, value: f64, session: &mut Session) -> Result<()> {
    let (mut row, (kind, limit)) = (json_row(entity, key, value), in_words(key, value));
    row["result"] = json!(result);
    Ok(session.out.done(&row, &format!("{entity}: {kind} {limit}: {result}"))?)
}

fn show(quotas: &[Quota], empty: &str, session: &mut Session) -> Result<()> {
    let row = |quota: &Quota| {
        if session.out.is_json() {
            return json_row(&quota.entity, quota.key, quota.value);
        }
        let (kind, limit) = in_words(quota.key, quota.value);
        let mut row = json!({"kind": kind, "limit": limit});
        for (field, name) in parts(&quota.entity) {
            row[field] = json!(cell(name));
        }
        row
    };
    let rows: Vec<Value> = quotas.iter().map(row).collect();
    let columns = [
        Column::new("user", "USER"),
        Column::new("client_id", "CLIENT-ID"),
        Column::new("ip", "IP"),
        Column::new("kind", "QUOTA"),
        Column::new("limit", "LIMIT"),
    ];
    Ok(session.out.rows(&columns, &rows, empty)?)
}
