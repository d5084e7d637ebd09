//! The tests' clock.

use std::time::Duration;

/// Lets simulated time pass, which takes no real time.
pub(super) async fn simulate(time: Duration) {
    // Panics unless the clock is paused.
    tokio::time::advance(Duration::ZERO).await;
    tokio::time::sleep(time).await;
}
