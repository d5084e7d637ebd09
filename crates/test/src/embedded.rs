//! A broker on threads of this process.

use std::sync::Arc;

use ottla_broker::Embedded;
use ottla_protocol::generated::manage_faults::{ManageFaultsRequest, ManageFaultsResponse};

use crate::running::{FaultControl, Running, WAIT_MAX};

impl Running for Embedded {
    fn ready(self: Box<Self>) -> Result<Box<dyn Running>, String> {
        Ok(Box::new(Embedded::ready(*self, WAIT_MAX)?))
    }

    fn fault_control(&self) -> Option<Arc<dyn FaultControl>> {
        Some(Arc::new(Embedded::fault_control(self)?))
    }

    fn request_stop(&self, hand_over: bool) {
        Embedded::request_stop(self, hand_over);
    }

    fn request_kill(&mut self) {
        Embedded::request_kill(self);
    }

    fn join(self: Box<Self>) -> Result<(), String> {
        Embedded::join(*self)
    }
}

impl FaultControl for ottla_broker::FaultControl {
    fn call(&self, request: &ManageFaultsRequest) -> Option<ManageFaultsResponse> {
        self.call_blocking(request.clone())
    }
}
