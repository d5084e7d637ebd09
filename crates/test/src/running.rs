//! A broker while it runs, inside this process or as its child, and the choice between the two. Errors are plain text.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::generated::manage_faults::{ManageFaultsRequest, ManageFaultsResponse};

use crate::child::{self, Child};

/// A start takes milliseconds, but tests also run on overloaded machines.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) trait Running: Debug + Send + Sync {
    /// Waits until the broker serves. After an error, it has ended.
    fn ready(self: Box<Self>) -> Result<Box<dyn Running>, String>;

    /// `None` until the broker is ready.
    fn fault_control(&self) -> Option<Arc<dyn FaultControl>>;

    /// Begins to stop the broker; with `hand_over`, other brokers lead first.
    fn request_stop(&self, hand_over: bool);

    /// Begins to end the broker without any cleanup.
    fn request_kill(&mut self);

    /// Waits until the broker has ended. An error is the fatal one that had ended it.
    fn join(self: Box<Self>) -> Result<(), String>;
}

/// Manages faults without authentication. It does not keep the broker alive.
pub(crate) trait FaultControl: Debug + Send + Sync {
    /// `None` if the broker has ended.
    fn call(&self, request: &ManageFaultsRequest) -> Option<ManageFaultsResponse>;
}

/// Begins to start a broker with these settings, each as `key=value`.
pub(crate) fn spawn(id: i32, settings: &[String]) -> Result<Box<dyn Running>, String> {
    match std::env::var_os(child::VARIABLE).filter(|program| !program.is_empty()) {
        Some(program) => Ok(Box::new(Child::spawn(&program, id, settings)?)),
        #[cfg(feature = "embedded")]
        None => Ok(Box::new(ottla_broker::Embedded::spawn(settings)?)),
        #[cfg(not(feature = "embedded"))]
        None => Ok(Box::new(Child::spawn("ottla-broker".as_ref(), id, settings)?)),
    }
}
