//! The result of checking the permissions for a request: which parts of it remain, and how its response reports the others.

use ottla_protocol::wire::Message;

/// Completes a response.
pub type ResponseCompletion<R> = Box<dyn FnOnce(&mut R) + Send>;

/// How much of a request may be done.
pub enum Verdict<R> {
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
    pub fn without<T: Send + 'static>(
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
    pub fn and(self, complete: impl FnOnce(&mut R) + Send + 'static) -> Self {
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
pub fn take_out<T, R>(
    items: &mut Vec<T>,
    mut may_pass: impl FnMut(&T) -> bool,
    refuse: impl Fn(T) -> R,
) -> Vec<R> {
    items.extract_if(.., |item| !may_pass(item)).map(refuse).collect()
}
