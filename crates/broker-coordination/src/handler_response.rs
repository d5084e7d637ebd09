//! What a handler returns: the response, or a future of it.

use std::future::Future;
use std::pin::Pin;

/// Outcome of a handler.
pub enum HandlerResponse<T> {
    /// Answer now.
    Now(T),
    /// Answer when this future is ready.
    Later(Pin<Box<dyn Future<Output = T> + Send>>),
    /// Answer when this future is ready. Until then, no other request of the connection is handled.
    Held(Pin<Box<dyn Future<Output = T> + Send>>),
}

impl<T> HandlerResponse<T> {
    /// Waits for the answer.
    pub async fn ready(self) -> T {
        match self {
            Self::Now(answer) => answer,
            Self::Later(answer) | Self::Held(answer) => answer.await,
        }
    }

    /// Changes the answer.
    pub fn map<U>(self, change: impl FnOnce(T) -> U + Send + 'static) -> HandlerResponse<U>
    where
        T: 'static,
    {
        match self {
            Self::Now(answer) => HandlerResponse::Now(change(answer)),
            Self::Later(answer) => HandlerResponse::Later(Box::pin(async move { change(answer.await) })),
            Self::Held(answer) => HandlerResponse::Held(Box::pin(async move { change(answer.await) })),
        }
    }

    /// Goes on with the answer. If that is held, the connection waits for `next`, too.
    pub fn and_then<U: Send + 'static>(
        self,
        next: impl FnOnce(T) -> HandlerResponse<U> + Send + 'static,
    ) -> HandlerResponse<U>
    where
        T: Send + 'static,
    {
        match self {
            Self::Now(answer) => next(answer),
            Self::Later(answer) => {
                HandlerResponse::Later(Box::pin(async move { next(answer.await).ready().await }))
            }
            Self::Held(answer) => {
                HandlerResponse::Held(Box::pin(async move { next(answer.await).ready().await }))
            }
        }
    }
}
