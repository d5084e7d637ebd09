//! Enforces the access rights of a request's client: parts that are not allowed are removed before the handler sees the request, and get
//! Kafka's error in the handler's response.

use std::sync::Arc;

use ottla_cluster::acl::ResourceType;
use ottla_protocol::wire::{Message, Subject};

use crate::security::authorization::Access;
pub(crate) use crate::security::authorization::refusal;

/// A request that requires access rights.
pub(crate) trait Guarded: Message {
    /// The type of its response.
    type Response: Message + Send + 'static;

    /// Converts the fields of older versions into those of the newest one, before anything else reads the request.
    fn normalize(&mut self, _version: i16) {}

    /// What errors concern if the response does not say.
    fn about(&self) -> Subject<'_> {
        self.subject()
    }

    /// Removes what the client may not do.
    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<Self::Response>;

    /// The changes of users, rights and settings that it requests, for the log; `None` if there are none.
    fn changes(&self) -> Option<Vec<String>> {
        None
    }
}

/// Completes a response.
pub(crate) type ResponseCompletion<R> = Box<dyn FnOnce(&mut R) + Send>;

/// How much of a request may be done.
pub(crate) enum Verdict<R> {
    /// What is left in the request. The response has to be completed by this.
    PartlyAllowed(ResponseCompletion<R>),
    /// All of it.
    Allowed,
    /// Nothing: this is the response.
    Refused(R),
}

impl<R: Message + Send + 'static> Verdict<R> {
    /// The verdict after some things were removed, with `entries` for them in the response. If nothing `is_left`, the handler is not
    /// called.
    pub(crate) fn without<T: Send + 'static>(
        refused: Vec<T>,
        is_left: bool,
        entries: impl FnOnce(&mut R) -> &mut Vec<T> + Send + 'static,
    ) -> Self {
        if refused.is_empty() {
            return Self::Allowed;
        }
        if is_left {
            return Self::PartlyAllowed(Box::new(move |response| entries(response).extend(refused)));
        }
        let mut response = R::default();
        entries(&mut response).extend(refused);
        Self::Refused(response)
    }

    /// Adds a step to the completion of the response.
    #[must_use]
    pub(crate) fn and(self, complete: impl FnOnce(&mut R) + Send + 'static) -> Self {
        match self {
            Self::PartlyAllowed(rest) => Self::PartlyAllowed(Box::new(move |response| {
                complete(response);
                rest(response);
            })),
            Self::Allowed => Self::PartlyAllowed(Box::new(complete)),
            Self::Refused(response) => Self::Refused(response),
        }
    }
}

/// Removes the items that may not pass, and returns the response for each of them.
pub(crate) fn take_out<T, R>(
    items: &mut Vec<T>,
    mut may_pass: impl FnMut(&T) -> bool,
    refuse: impl Fn(T) -> R,
) -> Vec<R> {
    items.extract_if(.., |item| !may_pass(item)).map(refuse).collect()
}

/// The code of [`refusal`].
#[must_use]
pub(crate) const fn code(kind: ResourceType) -> i16 {
    refusal(kind).0.code()
}

/// The text of [`refusal`].
#[must_use]
pub(crate) fn text(kind: ResourceType) -> Option<ottla_protocol::wire::Str> {
    Some(ottla_protocol::wire::Str::from_static(refusal(kind).1))
}
