//! Reads the body of a form. An upload may stall, so it holds no turn, but only the memory of what has arrived.

use axum::body::Body;
use axum::http::StatusCode;
use futures_util::StreamExt as _;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::page::Failure;
use crate::visit::Fields;

/// Room for a record of 1 MiB of which every byte is escaped.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;
/// Most fields of a form, each of which takes more memory than its text.
const FIELDS_MAX: usize = 10_000;
/// For all large forms together.
const LARGE_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;
/// This much of each form is not counted, so that large ones cannot keep out ordinary ones. The number of connections limits it.
const FREE_BYTES: usize = 8 << 10;

pub(super) struct Forms {
    memory: Semaphore,
}

impl Forms {
    pub fn new() -> Forms {
        Forms { memory: Semaphore::new(LARGE_BYTES_MAX) }
    }

    /// The permit stands for the memory of the fields.
    pub async fn read(&self, body: Body, bytes_max: usize) -> Result<(Fields, SemaphorePermit<'_>), Failure> {
        let too_large = || {
            let text = format!("A form is limited to {} KiB and {FIELDS_MAX} fields.", bytes_max >> 10);
            Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "Request too large", text)
        };
        let take = |bytes: usize| {
            self.memory.try_acquire_many(bytes as u32).map_err(|_exhausted| {
                let text = "Too many large forms are being uploaded, and nothing was changed. Try again in half a minute.";
                Failure::new(StatusCode::SERVICE_UNAVAILABLE, "Console busy", text)
            })
        };
        let (mut bytes, mut permit, mut chunks) = (Vec::new(), take(0)?, body.into_data_stream());
        while let Some(chunk) = chunks.next().await {
            let chunk =
                chunk.map_err(|_broken| Failure::bad_request("The form has not arrived completely."))?;
            let length = bytes.len() + chunk.len();
            if length > bytes_max {
                return Err(too_large());
            }
            permit.merge(take(length.saturating_sub(FREE_BYTES) - permit.num_permits())?);
            bytes.extend_from_slice(&chunk);
        }
        if bytes.split(|byte| *byte == b'&').count() > FIELDS_MAX {
            return Err(too_large());
        }
        Ok((Fields::parse(&bytes), permit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_forms_share_a_budget_and_small_ones_are_always_read() {
        let (forms, mut held) = (Forms::new(), Vec::new());
        let read = |bytes| forms.read(Body::from("x".repeat(bytes)), BODY_BYTES_MAX);
        for _ in 0..LARGE_BYTES_MAX / BODY_BYTES_MAX {
            held.push(read(BODY_BYTES_MAX).await.ok().unwrap());
        }
        assert_eq!(read(1 << 20).await.err().unwrap().status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(read(FREE_BYTES).await.is_ok());
        held.pop();
        assert!(read(1 << 20).await.is_ok());
    }
}
