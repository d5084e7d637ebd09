//! Answering an operation: which function does, and the rights that all of them ask for.

mod batch;
mod candidate;
mod compatibility;
mod delete;
mod lookup;
mod register;
mod schemas;
mod settings;
mod subjects;
mod view;

use std::cell::Cell;

use ottla_schema::SchemaType;
use serde_json::json;

use crate::cache::Parsed;
use crate::definition::Version;
use crate::limits::{Limit, PARSED_BYTES_MAX, SUBJECT_BYTES_MAX};
use crate::operation::{Operation, Route};
use crate::query::Query;
use crate::record::{Change, Record};
use crate::response::{Code, Refusal, Response};
use crate::rights::{Access, Resource, Rights};
use crate::state::Registry;
use crate::subject::{Place, Subject, WILDCARD};

/// What the host knows of a request.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub rights: &'a dyn Rights,
    pub cluster_id: &'a str,
    /// Why nothing may be written now. It is the message of whatever would have written, and modes are told as READONLY.
    pub read_only: Option<&'a str>,
}

#[derive(Clone, Debug)]
pub struct Outcome {
    /// With records, it holds only once they are read back.
    pub response: Response,
    /// To append as one batch.
    pub records: Vec<Record>,
    /// The one that refused, for the host to count and log.
    pub limit: Option<Limit>,
}

impl Registry {
    pub fn answer(&self, operation: &Operation, call: &Call<'_>) -> Outcome {
        let answering =
            Answering { registry: self, call, query: &operation.query, parsed_bytes: Cell::new(0) };
        let outcome = answering.route(&operation.route).and_then(|(response, changes)| {
            let records = match call.read_only {
                _ if changes.is_empty() => Vec::new(),
                Some(reason) => return Err(Code::NotPermitted.because(reason)),
                None => batch::records(self, changes)?,
            };
            Ok(Outcome { response, records, limit: None })
        });
        outcome.unwrap_or_else(|refusal| Outcome {
            limit: refusal.limit,
            response: refusal.into(),
            records: Vec::new(),
        })
    }
}

type Read = Result<Response, Refusal>;
type Written = Result<(Response, Vec<Change>), Refusal>;

struct Answering<'a> {
    registry: &'a Registry,
    call: &'a Call<'a>,
    query: &'a Query,
    /// Up to [`PARSED_BYTES_MAX`].
    parsed_bytes: Cell<usize>,
}

impl Answering<'_> {
    fn route(&self, route: &Route) -> Written {
        let readable = |subject| self.open(Access::Read, subject);
        let place = |access, place: &Place| {
            self.open(access, &place.subject).map(|subject| Place { subject, version: place.version })
        };
        let response = match route {
            Route::Root => Response::of(&json!({})),
            Route::Types => Response::of(&SchemaType::ALL.map(SchemaType::name)),
            Route::ClusterId => {
                let clusters =
                    json!({"kafka-cluster": self.call.cluster_id, "schema-registry-cluster": crate::GROUP});
                Response::of(&json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
            }
            Route::ServerVersion => {
                Response::of(&json!({"version": env!("CARGO_PKG_VERSION"), "commitId": ""}))
            }
            Route::Associations => Response::of(&json!([])),
            Route::Schemas(prefix) => self.schemas(prefix)?,
            Route::Schema(id, subject) => self.schema(*id, subject)?,
            Route::SchemaText(id, subject) => self.schema_text(*id, subject)?,
            Route::SchemaSubjects(id, subject) => self.schema_subjects(*id, subject)?,
            Route::SchemaVersions(id, subject) => self.schema_versions(*id, subject)?,
            Route::Guid(guid) => self.guid(*guid)?,
            Route::GuidIds(guid) => self.guid_ids(*guid),
            Route::Subjects(prefix) => self.subjects(prefix),
            Route::Contexts => self.contexts(),
            Route::Versions(subject) => self.versions(&readable(subject)?)?,
            Route::Version(asked) => self.version(&place(Access::Read, asked)?)?,
            Route::VersionText(asked) => self.version_text(&place(Access::Read, asked)?)?,
            Route::ReferencedBy(asked) => self.referenced_by(&place(Access::Read, asked)?)?,
            Route::ByMetadata(subject) => self.by_metadata(&readable(subject)?)?,
            Route::LookUp(subject, submission) => self.look_up(&readable(subject)?, submission)?,
            Route::Test(subject, version, submission) => {
                self.test(&readable(subject)?, *version, submission)?
            }
            Route::Config(scope) => self.config(scope)?,
            Route::Mode(scope) => self.mode(scope)?,
            Route::Register(subject, submission) => {
                return self.register(&self.open(Access::Write, subject)?, submission);
            }
            Route::DeleteSubject(subject) => {
                return self.delete_subject(&self.open(Access::Delete, subject)?);
            }
            Route::DeleteVersion(asked) => return self.delete_version(&place(Access::Delete, asked)?),
            Route::DeleteContext(context) => return self.delete_context(context),
            Route::SetConfig(scope, update) => return self.set_config(scope, update),
            Route::DeleteConfig(scope) => return self.delete_config(scope),
            Route::SetMode(scope, update) => return self.set_mode(scope, update),
            Route::DeleteMode(scope) => return self.delete_mode(scope),
        };
        Ok((response, Vec::new()))
    }

    /// The subject that `asked` stands for. An alias gives no rights: they are those of its target.
    fn open(&self, access: Access, asked: &Subject) -> Result<Subject, Refusal> {
        let subject = self.registry.follow_alias(asked);
        if subject != *asked {
            self.require(Access::Read, asked)?;
        }
        self.require(access, &subject).map(|()| subject)
    }

    fn may_read(&self, subject: &Subject) -> bool {
        self.call.rights.allows(Access::Read, Resource::of(subject))
    }

    fn require(&self, access: Access, subject: &Subject) -> Result<(), Refusal> {
        let resource = Resource::of(subject);
        if self.call.rights.allows(access, resource) {
            return Ok(());
        }
        let verb = match access {
            Access::Read => "read",
            Access::Write => "register in",
            Access::Delete => "delete from",
            Access::Configure => "configure",
        };
        let owner = match resource {
            Resource::Topic(topic) => format!("topic '{topic}'"),
            Resource::Cluster => "the cluster".to_owned(),
        };
        Err(Code::Denied
            .because(format!("not authorized to {verb} {subject}: the ACLs of {owner} apply to it")))
    }

    fn require_writable(&self, scope: &Subject) -> Result<(), Refusal> {
        if self.registry.mode_in_force(scope).is_read_only() {
            return Err(Code::NotPermitted.because(format!("{scope} is in the mode READONLY")));
        }
        Ok(())
    }

    /// It counts also what the cache has, so that a verdict does not depend on it.
    fn parsed(&self, version: &Version) -> Result<Parsed, Refusal> {
        let parsed = self.registry.parsed(version);
        self.count_parsed(version.subject(), parsed.bytes).map(|()| parsed)
    }

    fn count_parsed(&self, subject: &Subject, bytes: usize) -> Result<(), Refusal> {
        self.parsed_bytes.set(self.parsed_bytes.get() + bytes);
        if self.parsed_bytes.get() > PARSED_BYTES_MAX {
            let message =
                format!("the schemas to compare for {subject} have more than {PARSED_BYTES_MAX} bytes");
            return Err(Refusal::beyond(Limit::Schema, message));
        }
        Ok(())
    }

    /// That there is no such subject, if so, and else `otherwise`.
    fn missing(&self, subject: &Subject, with_deleted: bool, otherwise: Refusal) -> Refusal {
        if self.registry.has_subject(subject, with_deleted) { otherwise } else { no_subject(subject) }
    }
}

fn no_subject(subject: &Subject) -> Refusal {
    Code::NoSubject.because(format!("{subject} was not found"))
}

fn no_version(place: &Place) -> Refusal {
    Code::NoVersion.because(format!("{place} was not found"))
}

/// Of a subject or context that something is to be stored for.
fn check_name(subject: &Subject) -> Result<(), Refusal> {
    let text = subject.as_str();
    let reason = if text.len() > SUBJECT_BYTES_MAX {
        format!("has more than {SUBJECT_BYTES_MAX} bytes")
    } else if text.contains(char::is_control) {
        "has a control character".to_owned()
    } else if matches!(subject.name(), "__GLOBAL" | "__EMPTY") || text.starts_with(WILDCARD) {
        "is reserved".to_owned()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.because(format!("the subject's name {reason}")))
}
