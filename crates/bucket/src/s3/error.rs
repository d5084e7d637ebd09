//! Why a request to a bucket has failed, and whether another try may help.

use std::error::Error;
use std::io;

use object_store::client::HttpError;
use ottla_protocol::text::printable;
use ottla_transport::tls::explain;

/// No text contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    #[error("there is no such bucket")]
    NoBucket,
    #[error("the server answers 404 Not Found")]
    NotFound,
    #[error("the object has {0} bytes, which is too large")]
    TooLarge(u64),
    /// As in Glacier: it is listed, but has to be restored before it can be read.
    #[error("the object is archived")]
    Archived,
    /// The server does not accept the credentials or the request.
    #[error("{0}")]
    Refused(String),
    /// The server says that it cannot serve now.
    #[error("{0}")]
    Busy(String),
    /// No answer has come, or only a part of one, or that of a gateway.
    #[error("{0}")]
    Unanswered(String),
    /// The server is not trusted, or is not understood.
    #[error("{0}")]
    Failed(String),
}

impl From<object_store::Error> for BucketError {
    /// Of a server's answer only code and message are told: the rest may repeat the request, with its token.
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
        if let Some(http) = causes(&error).find_map(|cause| cause.downcast_ref::<HttpError>()) {
            return of_http(http);
        }
        let text = error.to_string();
        let Some(code) = element(&text, "Code") else {
            return match error {
                NotFound { .. } => Self::NotFound,
                PermissionDenied { .. } | Unauthenticated { .. } => {
                    Self::Refused(printable(&text).into_owned())
                }
                _ => Self::Failed(printable(&text).into_owned()),
            };
        };
        let message = element(&text, "Message").unwrap_or_default();
        let answer = printable(&format!("{code}: {message}")).into_owned();
        match code {
            "NoSuchBucket" => Self::NoBucket,
            _ if matches!(error, NotFound { .. }) => Self::NotFound,
            "InvalidObjectState" => Self::Archived,
            "RequestTimeout" => Self::Busy(answer),
            "NotImplemented" => Self::Refused(format!(
                "{answer}; a server without checksums needs AWS_REQUEST_CHECKSUM_CALCULATION=when_required, and one without conditional \
                 writes AWS_CONDITIONAL_PUT=disabled"
            )),
            _ if answer.to_ascii_lowercase().contains("checksum") => Self::Refused(format!(
                "{answer}; AWS_REQUEST_CHECKSUM_CALCULATION is when_supported (the default) to send checksums, or when_required for a \
                 server that takes none"
            )),
            _ => Self::Refused(answer),
        }
    }
}

/// What `http` has found out already is among the causes.
fn of_http(error: &HttpError) -> BucketError {
    match causes(error).find_map(|cause| cause.downcast_ref::<BucketError>()) {
        Some(BucketError::Busy(why)) => return BucketError::Busy(why.clone()),
        Some(BucketError::Failed(why)) => return BucketError::Failed(why.clone()),
        _ => {}
    }
    let request = causes(error).find_map(|cause| cause.downcast_ref::<reqwest::Error>());
    let is_of_tls = |cause: &&io::Error| cause.kind() == io::ErrorKind::InvalidData;
    let tls = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>()).filter(is_of_tls).last();
    let root = printable(&causes(error).last().unwrap_or(error).to_string()).into_owned();
    match (request, tls) {
        (Some(request), Some(tls)) if request.is_connect() => BucketError::Failed(format!(
            "{}; the variable AWS_CA_BUNDLE names a PEM file with the certificates to trust",
            printable(&explain(tls))
        )),
        (Some(request), _) if request.is_builder() || request.is_redirect() => BucketError::Failed(root),
        (Some(request), _) if request.is_connect() => {
            BucketError::Unanswered(format!("no connection to the server or its proxy: {root}"))
        }
        _ => BucketError::Unanswered(root),
    }
}

/// The error and all below it. `source` alone skips what an `io::Error` contains.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
