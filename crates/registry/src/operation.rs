//! From a request to what it asks for. It needs no state, so the host knows where and how to answer before it has any.

use std::borrow::Cow;

use ottla_schema::wire::Guid;
use percent_encoding::percent_decode_str;

use crate::body::{self, ConfigUpdate, ModeUpdate, Submission};
use crate::definition::LATEST;
use crate::query::Query;
use crate::response::{Code, Refusal, Response};
use crate::subject::{DEFAULT_CONTEXT, Place, Subject, WILDCARD};

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

#[derive(Clone, Debug)]
pub struct Operation {
    pub(crate) route: Route,
    pub(crate) query: Query,
}

/// How much of the topic the host must have read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The answer needs no state.
    Any,
    /// A success holds, unless the registry [guesses](crate::Registry::guesses). After anything else the host catches up, and asks again.
    AfterMiss,
    /// All that was written before the request came.
    Latest,
}

/// With an id comes the subject or context in which to look for it. With a list comes the prefix of its subjects.
#[derive(Clone, Debug)]
pub(crate) enum Route {
    Root,
    Types,
    ClusterId,
    ServerVersion,
    Associations,
    Schemas(Subject),
    Schema(i32, Subject),
    SchemaText(i32, Subject),
    SchemaSubjects(i32, Subject),
    SchemaVersions(i32, Subject),
    /// None for what is no GUID.
    Guid(Option<Guid>),
    GuidIds(Option<Guid>),
    Subjects(Subject),
    Versions(Subject),
    Version(Place),
    VersionText(Place),
    ReferencedBy(Place),
    ByMetadata(Subject),
    LookUp(Subject, Box<Submission>),
    Register(Subject, Box<Submission>),
    /// Against one version, or as a registration would.
    Test(Subject, Option<i32>, Box<Submission>),
    DeleteSubject(Subject),
    DeleteVersion(Place),
    Config(Subject),
    SetConfig(Subject, Box<ConfigUpdate>),
    DeleteConfig(Subject),
    Mode(Subject),
    SetMode(Subject, Box<ModeUpdate>),
    DeleteMode(Subject),
    Contexts,
    DeleteContext(Subject),
}

impl Operation {
    /// `target` is the path with its query, still percent-encoded. No schema is parsed yet.
    pub fn parse(
        method: &str,
        target: &str,
        content_type: Option<&str>,
        body: &[u8],
    ) -> Result<Self, Response> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query = Query::parse(query)?;
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let segments: Vec<Cow<'_, str>> = segments
            .map(|segment| percent_decode_str(segment).decode_utf8())
            .collect::<Result<_, _>>()
            .map_err(|_| Code::BadRequest.because("the path is not UTF-8"))?;
        let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
        let (context, path) = match segments.as_slice() {
            ["contexts", context, path @ ..] => (Some(context_name(context)?), path),
            path => (None, path),
        };
        let request = Request { context: context.as_deref(), path, query: &query, content_type, body };
        let route = request.route(if method == "HEAD" { "GET" } else { method })?;
        match route {
            Some(route) => Ok(Self { route, query }),
            None if METHODS.iter().any(|method| !matches!(request.route(method), Ok(None))) => {
                Err(Code::WrongMethod.because("this path does not take that method").into())
            }
            None => Err(Code::NoRoute.because("the schema registry has no such path").into()),
        }
    }

    /// For metrics and logs: one of a few dozen.
    pub fn name(&self) -> &'static str {
        match self.route {
            Route::Root | Route::Types | Route::ClusterId | Route::ServerVersion => "describe",
            Route::Associations => "list_associations",
            Route::Schemas(_) => "list_schemas",
            Route::Schema(..) | Route::SchemaText(..) | Route::Guid(_) => "get_schema",
            Route::SchemaSubjects(..) | Route::SchemaVersions(..) | Route::GuidIds(_) => "list_uses",
            Route::Subjects(_) => "list_subjects",
            Route::Versions(_) => "list_versions",
            Route::Version(_) | Route::VersionText(_) | Route::ByMetadata(_) => "get_version",
            Route::ReferencedBy(_) => "list_referrers",
            Route::LookUp(..) => "look_up",
            Route::Register(..) => "register",
            Route::Test(..) => "test_compatibility",
            Route::DeleteSubject(_) => "delete_subject",
            Route::DeleteVersion(_) => "delete_version",
            Route::Config(_) => "get_config",
            Route::SetConfig(..) => "set_config",
            Route::DeleteConfig(_) => "delete_config",
            Route::Mode(_) => "get_mode",
            Route::SetMode(..) => "set_mode",
            Route::DeleteMode(_) => "delete_mode",
            Route::Contexts => "list_contexts",
            Route::DeleteContext(_) => "delete_context",
        }
    }

    /// Whether its outcome may have records. Those count only if the registry had the whole topic, and nothing else is written first.
    pub fn writes(&self) -> bool {
        self.written_subject().is_some()
    }

    /// The subject or context that it may change; empty for the default context.
    pub fn written_subject(&self) -> Option<&str> {
        match &self.route {
            Route::Register(subject, _)
            | Route::DeleteSubject(subject)
            | Route::DeleteVersion(Place { subject, .. })
            | Route::SetConfig(subject, _)
            | Route::DeleteConfig(subject)
            | Route::SetMode(subject, _)
            | Route::DeleteMode(subject)
            | Route::DeleteContext(subject) => Some(subject.as_str()),
            _ => None,
        }
    }

    /// Whether it reads the mode of the registry or of a subject.
    pub fn reads_mode(&self) -> bool {
        matches!(self.route, Route::Mode(_))
    }

    /// Whether a deletion cannot be undone.
    pub fn is_permanent(&self) -> bool {
        self.query.flag("permanent")
    }

    /// Whether it may parse schemas or go through all subjects.
    pub fn is_costly(&self) -> bool {
        let is_list = matches!(
            self.route,
            Route::Schemas(_)
                | Route::Subjects(_)
                | Route::Contexts
                | Route::SchemaSubjects(..)
                | Route::SchemaVersions(..)
                | Route::GuidIds(_)
                | Route::ReferencedBy(_)
        );
        let parses =
            matches!(self.route, Route::LookUp(..) | Route::Test(..)) || self.query.format().is_some();
        is_list || self.query.flag("includeSubjects") || parses || self.writes()
    }

    pub fn freshness(&self) -> Freshness {
        match self.route {
            Route::Root | Route::Types | Route::ClusterId | Route::ServerVersion | Route::Associations => {
                Freshness::Any
            }
            Route::Schema(..) if self.query.flag("fetchMaxId") || self.query.flag("includeSubjects") => {
                Freshness::Latest
            }
            Route::Schema(..) | Route::SchemaText(..) | Route::Guid(_) => Freshness::AfterMiss,
            _ => Freshness::Latest,
        }
    }
}

struct Request<'a> {
    /// The one that the path begins with.
    context: Option<&'a str>,
    path: &'a [&'a str],
    query: &'a Query,
    content_type: Option<&'a str>,
    body: &'a [u8],
}

impl Request<'_> {
    fn route(&self, method: &str) -> Result<Option<Route>, Refusal> {
        let subject = |text: &str| Subject::within(self.context.unwrap_or(DEFAULT_CONTEXT), text);
        let parameter = |name, default| subject(self.query.get(name).unwrap_or(default));
        let place = |name, number| version(number).map(|version| Place { subject: subject(name), version });
        let scope = |rest: &[&str]| subject(rest.first().unwrap_or(&""));
        let submission = || body::read(self.content_type, self.body);
        Ok(Some(match (method, self.path) {
            ("GET" | "POST", []) if self.context.is_none() => Route::Root,
            ("DELETE", []) if self.context.is_some() => Route::DeleteContext(subject("")),
            ("GET", ["contexts"]) => Route::Contexts,
            ("GET", ["v1", "metadata", "id"]) => Route::ClusterId,
            ("GET", ["v1", "metadata", "version"]) => Route::ServerVersion,
            ("GET", ["associations", "resources" | "subjects", _] | ["associations", "resources", _, _]) => {
                Route::Associations
            }
            ("GET", ["schemas"]) => Route::Schemas(parameter("subjectPrefix", "")),
            ("GET", ["schemas", "types"]) => Route::Types,
            ("GET", ["schemas", "ids", id, rest @ ..]) => match (id.parse(), rest) {
                (Ok(id), []) => Route::Schema(id, parameter("subject", "")),
                (Ok(id), ["schema"]) => Route::SchemaText(id, parameter("subject", "")),
                (Ok(id), ["subjects"]) => Route::SchemaSubjects(id, parameter("subject", "")),
                (Ok(id), ["versions"]) => Route::SchemaVersions(id, parameter("subject", "")),
                _ => return Ok(None),
            },
            ("GET", ["schemas", "guids", guid]) => Route::Guid(guid.parse().ok()),
            ("GET", ["schemas", "guids", guid, "ids"]) => Route::GuidIds(guid.parse().ok()),
            ("GET", ["subjects"]) => Route::Subjects(parameter(
                "subjectPrefix",
                if self.context.is_some() { "" } else { WILDCARD },
            )),
            ("POST", ["subjects", name]) => Route::LookUp(subject(name), submission()?),
            ("DELETE", ["subjects", name]) => Route::DeleteSubject(subject(name)),
            ("GET", ["subjects", name, "metadata"]) => Route::ByMetadata(subject(name)),
            ("GET", ["subjects", name, "versions"]) => Route::Versions(subject(name)),
            ("POST", ["subjects", name, "versions"]) => Route::Register(subject(name), submission()?),
            ("GET", ["subjects", name, "versions", number]) => Route::Version(place(name, number)?),
            ("DELETE", ["subjects", name, "versions", number]) => Route::DeleteVersion(place(name, number)?),
            ("GET", ["subjects", name, "versions", number, "schema"]) => {
                Route::VersionText(place(name, number)?)
            }
            ("GET", ["subjects", name, "versions", number, "referencedby"]) => {
                Route::ReferencedBy(place(name, number)?)
            }
            ("POST", ["compatibility", "subjects", name, "versions"]) => {
                Route::Test(subject(name), None, submission()?)
            }
            ("POST", ["compatibility", "subjects", name, "versions", number]) => {
                Route::Test(subject(name), Some(version(number)?), submission()?)
            }
            ("GET", ["config", rest @ ..]) if rest.len() < 2 => Route::Config(scope(rest)),
            ("PUT", ["config", rest @ ..]) if rest.len() < 2 => {
                Route::SetConfig(scope(rest), body::read(self.content_type, self.body)?)
            }
            ("DELETE", ["config", rest @ ..]) if rest.len() < 2 => Route::DeleteConfig(scope(rest)),
            ("GET", ["mode", rest @ ..]) if rest.len() < 2 => Route::Mode(scope(rest)),
            ("PUT", ["mode", rest @ ..]) if rest.len() < 2 => {
                Route::SetMode(scope(rest), body::read(self.content_type, self.body)?)
            }
            ("DELETE", ["mode", rest @ ..]) if rest.len() < 2 => Route::DeleteMode(scope(rest)),
            _ => return Ok(None),
        }))
    }
}

/// `eu`, `.eu` and `:.eu:` are one context.
fn context_name(text: &str) -> Result<String, Refusal> {
    let text = text.strip_prefix(':').unwrap_or(text);
    let text = text.strip_suffix(':').unwrap_or(text);
    if text.contains(':') {
        return Err(Code::BadRequest.because("the name of a context must have no colon"));
    }
    Ok(format!(".{}", text.strip_prefix('.').unwrap_or(text)))
}

fn version(text: &str) -> Result<i32, Refusal> {
    match text.trim().parse() {
        Ok(version @ (LATEST | 1..)) => Ok(version),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(LATEST),
        _ => Err(Code::InvalidVersion.because("a version is a number from 1 to 2147483647, or `latest`")),
    }
}
