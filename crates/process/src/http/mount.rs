//! Routes that a process adds to the HTTP listener while it runs. They work on a thread of their own, which starts with their first
//! request: whatever they compute delays neither probes and heartbeats nor clients.

use std::sync::{Arc, Mutex, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;
use tower_service::Service as _;

/// An overflow would end the process, and unoptimized handlers have large frames. Only what is used takes memory.
const STACK_BYTES: usize = 8 << 20;

/// Routes, each for a path and everything below it.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    /// A leaf.
    routes: Mutex<Vec<(&'static str, Router)>>,
    runtime: OnceLock<Runtime>,
}

impl Mounts {
    pub(super) fn add(&self, path: &'static str, routes: Router) {
        let mut all = self.routes.lock().expect("no panic under this lock");
        all.retain(|(base, _)| *base != path);
        all.push((path, routes));
    }

    fn routes_for(&self, path: &str) -> Option<Router> {
        let covers =
            |base| path.strip_prefix(base).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let all = self.routes.lock().expect("no panic under this lock");
        all.iter().find(|(base, _)| covers(*base)).map(|(_, routes)| routes.clone())
    }

    /// Only the control runtime's one thread calls this, so that no second runtime is built.
    fn runtime(&self) -> std::io::Result<&Runtime> {
        if let Some(runtime) = self.runtime.get() {
            return Ok(runtime);
        }
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).max_blocking_threads(4).thread_name("ottla-http").enable_all();
        let runtime = builder.thread_stack_size(STACK_BYTES).build()?;
        Ok(self.runtime.get_or_init(|| runtime))
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Wraps the routes of a listener of their own, so that they also work on a thread of their own.
pub fn on_own_thread(routes: Router) -> Router {
    let mounts = Mounts::default();
    mounts.add("", routes);
    Router::new().fallback(answer).with_state(Arc::new(mounts))
}

/// Answers a request that none of the listener's own routes is for.
pub(super) async fn answer(State(mounts): State<Arc<Mounts>>, request: Request) -> Response {
    let Some(mut routes) = mounts.routes_for(request.uri().path()) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let Ok(runtime) = mounts.runtime() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "no thread could be started\n").into_response();
    };
    // A router is always ready.
    let work = AbortOnDropHandle::new(runtime.spawn(async move { routes.call(request).await }));
    match work.await {
        Ok(Ok(response)) => response,
        Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, "the request has failed\n").into_response(),
    }
}
