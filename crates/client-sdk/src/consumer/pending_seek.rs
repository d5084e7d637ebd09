//! Waits until the positions of an assignment or a seek have been looked up.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::Shared;
use crate::error::Error;
use crate::offsets::{self, TopicPartition};

/// The result of [`Consumer::assign`](super::Consumer::assign) and [`Consumer::seek`](super::Consumer::seek), which take
/// effect whether or not it is awaited. Positions other than offsets are looked up in the background. **Await this before
/// you rely on [`Position::End`](crate::Position::End) or a timestamp**: every record that is written afterwards is read.
///
/// Awaiting a lookup fails for a topic or partition that does not exist or must not be read, with [`Error::NotAssigned`] if the
/// partition has been taken away, and with [`Error::TimedOut`] after [`call_max`](crate::ClientOptions::call_max).
pub struct PendingSeek {
    pub(super) shared: Arc<Shared>,
    pub(super) places: Vec<TopicPartition>,
}

impl IntoFuture for PendingSeek {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let PendingSeek { shared, places } = self;
            let (client, limit) = (&shared.options.client, shared.options.client.call_max());
            let deadline = Instant::now() + limit;
            for place in &places {
                let found = async {
                    loop {
                        let looked_up = shared.looked_up.notified();
                        if shared.assignment().has_position(place)? {
                            return Ok(());
                        }
                        offsets::check_exists(client, place).await?;
                        looked_up.await;
                    }
                };
                timeout_at(deadline, found).await.unwrap_or_else(|_elapsed| {
                    let what = format!("looking up the position of {place}");
                    Err(shared.assignment().timed_out(place, what, limit))
                })?;
            }
            Ok(())
        })
    }
}

impl fmt::Debug for PendingSeek {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingSeek").field("partitions", &self.places).finish_non_exhaustive()
    }
}
