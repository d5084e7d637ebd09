//! The response with which a request of any served API fails as a whole, like that of Kafka's `getErrorResponse`, and what a request
//! names. The code for each API is generated; here is what the specification cannot say.

use crate::generated::api_versions::{ApiVersion, ApiVersionsResponse};
use crate::generated::error_responses::{self, UNANSWERED};
use crate::generated::fetch::FetchRequest;
use crate::generated::produce::ProduceRequest;
use crate::generated::{ApiKey, ErrorCode};
use crate::ids::Uuid;
use crate::wire::{DecodeError, EncodeError, Message, Reader, Str, Subject, Writer};
use bytes::Bytes;
use std::any::Any;

pub use crate::generated::error_responses::nameable;

/// Whether requests of the API can be answered with an error.
#[must_use]
pub fn exists(api: ApiKey) -> bool {
    api.served_versions().is_some() && !UNANSWERED.contains(&api)
}

/// A request of any served API.
pub struct Request {
    api: ApiKey,
    version: i16,
    body: Box<dyn AnyRequest>,
}

impl Request {
    /// Reads what follows the request header, in a version that the API has.
    ///
    /// # Errors
    /// The reader's first error. Bytes after the request are ignored, as by Kafka.
    ///
    /// # Panics
    /// If the API is not served.
    pub fn read(api: ApiKey, version: i16, mut reader: Reader) -> Result<Self, DecodeError> {
        let body = error_responses::read(api, &mut reader, version).expect("the API is served");
        reader.check()?;
        Ok(Self { api, version, body })
    }

    /// The request itself, if it has this type.
    #[must_use]
    pub fn get<T: Failable>(&self) -> Option<&T> {
        (&*self.body as &dyn Any).downcast_ref()
    }

    /// The topics, groups and transactional ids in the request.
    #[must_use]
    pub fn named(&self) -> Named {
        self.body.named()
    }

    /// Whether the client expects a response, which a producer with `acks=0` does not.
    #[must_use]
    pub fn has_response(&self) -> bool {
        exists(self.api) && self.get::<ProduceRequest>().is_none_or(|produce| produce.acks != 0)
    }

    /// Whether this is a fetch that names only the partitions of its session that have changed (KIP-227).
    #[must_use]
    pub fn is_incremental_fetch(&self) -> bool {
        self.get::<FetchRequest>().is_some_and(|fetch| fetch.session_epoch > 0)
    }

    /// Whether the response has a place for an error. It has none if the version has errors only for entries and the request names none,
    /// as in Metadata for all topics before version 13.
    #[must_use]
    pub fn can_fail(&self) -> bool {
        let failure =
            Failure { code: ErrorCode::UnknownServerError, message: Str::default(), version: self.version };
        self.body.has_error(&failure)
    }

    /// Writes the response, without its header.
    pub fn write_error_response(&self, w: &mut Writer, code: ErrorCode, message: &str) {
        if let (ApiKey::ApiVersions, ErrorCode::UnsupportedVersion) = (self.api, code) {
            // Clients read this one in version 0, and try again with a version from it (KIP-511).
            let (min_version, max_version) = self.api.defined_versions();
            let own =
                ApiVersion { api_key: self.api.code(), min_version, max_version, ..ApiVersion::default() };
            return ApiVersionsResponse {
                error_code: code.code(),
                api_keys: vec![own],
                ..Default::default()
            }
            .write(w, 0);
        }
        self.body.write_error(w, &Failure { code, message: message.into(), version: self.version });
    }

    /// The response, without its header.
    ///
    /// # Errors
    /// If the message is too long for a string.
    pub fn error_response(&self, code: ErrorCode, message: &str) -> Result<Bytes, EncodeError> {
        let mut w = Writer::new();
        self.write_error_response(&mut w, code, message);
        w.finish_bytes()
    }
}

/// How a request fails.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The error.
    pub code: ErrorCode,
    /// The text beside each error code that has a field for one.
    pub message: Str,
    /// The request's version.
    pub version: i16,
}

/// The request of a served API.
pub trait Failable: Message + Send + Sync + 'static {
    /// The API's response.
    type Response: Message;

    /// The response that has the error for the request as a whole and for each of its entries.
    fn error_response(&self, failure: &Failure) -> Self::Response;

    /// Adds what the request names.
    fn name(&self, named: &mut Named) {
        let _nothing_to_add = named;
    }
}

/// [`Failable`] without the types.
pub(crate) trait AnyRequest: Any + Send + Sync {
    fn named(&self) -> Named;
    fn has_error(&self, failure: &Failure) -> bool;
    fn write_error(&self, w: &mut Writer, failure: &Failure);
}

impl<T: Failable> AnyRequest for T {
    fn named(&self) -> Named {
        let mut named = Named::default();
        self.name(&mut named);
        named
    }

    fn has_error(&self, failure: &Failure) -> bool {
        let mut found = false;
        self.error_response(failure).errors(Subject::default(), &mut |_| found = true);
        found
    }

    fn write_error(&self, w: &mut Writer, failure: &Failure) {
        let mut response = self.error_response(failure);
        response.set_changed_nothing();
        response.write(w, failure.version);
    }
}

/// What the requests of an API can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nameable {
    /// By name or by id.
    pub topic: bool,
    /// Also as the key of a coordinator or as a resource.
    pub group: bool,
    /// Also as the key of a coordinator or as a resource.
    pub transactional_id: bool,
}

/// What a request names, in its order and with its repetitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Named {
    /// Topics by name.
    pub topics: Vec<Str>,
    /// Topics by id.
    pub topic_ids: Vec<Uuid>,
    /// Groups of any type.
    pub groups: Vec<Str>,
    /// Transactional ids.
    pub transactional_ids: Vec<Str>,
}

impl Named {
    pub(crate) fn topic(&mut self, name: &Str) {
        add(&mut self.topics, name);
    }

    pub(crate) fn topic_id(&mut self, id: &Uuid) {
        if !id.is_zero() {
            self.topic_ids.push(*id);
        }
    }

    pub(crate) fn group(&mut self, name: &Str) {
        add(&mut self.groups, name);
    }

    pub(crate) fn transactional_id(&mut self, name: &Str) {
        add(&mut self.transactional_ids, name);
    }

    pub(crate) fn resource(&mut self, resource_type: i8, name: &Str) {
        let mut subject = Subject::default();
        subject.set_resource(resource_type, name);
        self.topic(&subject.topic.into());
        self.group(&subject.group_id.into());
        self.transactional_id(&subject.transactional_id.into());
    }

    pub(crate) fn coordinator_key(&mut self, key_type: i8, key: &Str) {
        match key_type {
            0 => self.group(key),
            1 => self.transactional_id(key),
            _ => {}
        }
    }
}

/// A field that the request's version does not have is empty, and names nothing.
fn add(names: &mut Vec<Str>, name: &Str) {
    if !name.is_empty() {
        names.push(name.clone());
    }
}
