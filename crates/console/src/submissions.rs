//! Applies a form only once, however often the browser sends it. Each form that is shown has a random field for this purpose.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use tokio::sync::Mutex;

use crate::page::Failure;
use crate::sessions::{digest, lock};
use crate::visit::{Visit, address};

pub(crate) const FIELD: &str = "submission";
const REMEMBERED_MAX: usize = 32;

#[derive(Default)]
enum Outcome {
    /// It is new, was refused, or only led to a preview.
    #[default]
    NotApplied,
    /// The request was dropped, or has timed out.
    Unknown,
    Applied {
        location: String,
    },
}

/// A session's latest forms, by the hash of their fields. Each lock is held while its form is applied.
#[derive(Default)]
struct Submissions(VecDeque<(String, Arc<Mutex<Outcome>>)>);

impl Submissions {
    fn entry(&mut self, key: String) -> Arc<Mutex<Outcome>> {
        if let Some((_, outcome)) = self.0.iter().find(|(known, _)| *known == key) {
            return outcome.clone();
        }
        let outcome = Arc::<Mutex<Outcome>>::default();
        self.0.truncate(REMEMBERED_MAX - 1);
        self.0.push_front((key, outcome.clone()));
        outcome
    }
}

/// Runs `apply` unless the same form has been applied with the same values. Handlers answer a change with a redirect.
pub(crate) async fn once(
    visit: &Visit,
    apply: impl Future<Output = Result<Response, Failure>>,
) -> Result<Response, Failure> {
    if visit.form.get(FIELD).is_none() {
        return apply.await;
    }
    let key = digest(&address(&visit.path, &Vec::from_iter(visit.form.pairs())));
    let entry = visit.remember(|submissions: &mut Submissions| submissions.entry(key));
    let mut outcome = entry.lock().await;
    match &*outcome {
        Outcome::NotApplied => {}
        Outcome::Unknown => {
            let text = "This form was sent twice, and the first request may have been applied. Check that before you submit it again.";
            return Err(Failure::new(StatusCode::CONFLICT, "Already submitted", text));
        }
        Outcome::Applied { location } => {
            // The message of the first request is still there if the browser has discarded its response.
            lock(&visit.session.message)
                .get_or_insert_with(|| "This form was sent twice, and applied once.".to_owned());
            return Ok(Redirect::to(location).into_response());
        }
    }
    *outcome = Outcome::Unknown;
    let response = apply.await?;
    let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
    *outcome = location.map_or(Outcome::NotApplied, |it| Outcome::Applied { location: it.to_owned() });
    Ok(response)
}
