//! Why a request to a bucket has failed, and whether another try may help.

use std::error::Error;
use std::io;

use object_store::client::HttpError;
use ottla_protocol::text::printable;
use ottla_transport::tls::explain;

use super::Service;

/// Parts of the codes with which S3, STS and their imitations ask for another try, whatever the status is. In lower case.
const BUSY_CODES: [&str; 13] = [
    "throttl",
    "slowdown",
    "toomanyrequests",
    "requestlimitexceeded",
    "ratelimitexceeded",
    "bandwidthlimitexceeded",
    "limitexceededexception",
    "throughputexceeded",
    "priorrequestnotcomplete",
    "requesttimeout",
    "idpcommunicationerror",
    "internalerror",
    "serviceunavailable",
];

/// No text contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BucketError {
    #[error("there is no such bucket")]
    NoBucket,
    /// The server says `NoSuchKey` or `BlobNotFound`, or its listing lacks the object.
    #[error("the server answers 404 Not Found")]
    NotFound,
    /// Any other 404. It is an outage, and says nothing about the object.
    #[error(
        "the answer is 404 Not Found without a code such as NoSuchKey, as from a proxy that has no route to the bucket"
    )]
    Unrouted,
    #[error("the object has {0} bytes, which is too large")]
    TooLarge(u64),
    /// As in Glacier or Azure's archive tier: it is listed, but has to be restored before it can be read.
    #[error("the object is archived")]
    Archived,
    /// The server does not accept the credentials or the request.
    #[error("{0}")]
    Refused(String),
    /// The requested range begins after the end of the object.
    #[error("{0}")]
    InvalidRange(String),
    /// The server says that it cannot serve now.
    #[error("{0}")]
    Busy(String),
    /// The server cannot have seen the request.
    #[error("no connection to the server or its proxy: {0}")]
    Unsent(String),
    /// No answer has come, or only a part of one, or that of a gateway.
    #[error("{0}")]
    Unanswered(String),
    /// The server is not trusted, or is not understood.
    #[error("{0}")]
    Failed(String),
}

impl BucketError {
    /// Says that the request was for credentials, and to whom.
    pub(super) fn of_issuer(mut self, host: &str) -> Self {
        if let Self::Refused(why)
        | Self::Busy(why)
        | Self::Unsent(why)
        | Self::Unanswered(why)
        | Self::Failed(why) = &mut self
        {
            *why = format!("{why} (when asking {host} for credentials)");
        }
        self
    }

    /// An issuer of OAuth's tokens has refused. Of its answer only the error and its description are told.
    pub(super) fn of_oauth(status: u16, body: &[u8]) -> Self {
        let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let said = [&json["error"], &json["error_description"], &json["error"]["message"], &json["message"]];
        let said = said.into_iter().filter_map(|text| text.as_str()?.lines().next());
        let why = said.fold(format!("status {status}"), |why, text| format!("{why}: {}", printable(text)));
        // Azure's metadata service is being updated.
        if status == 410 { Self::Busy(why) } else { Self::Refused(why) }
    }

    /// The error for an answer of `NoSuchKey` to a request that names no object.
    pub(super) fn bucket_taken_for_object(service: Service) -> Self {
        Self::Failed(format!(
            "the server takes the bucket's name for that of an object; {}",
            service.endpoint_hint()
        ))
    }

    /// Of a server's answer only code and message are told: the rest may repeat the request, with its token.
    pub(super) fn of(service: Service, error: &object_store::Error) -> Self {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
        if let Some(http) = causes(error).find_map(|cause| cause.downcast_ref::<HttpError>()) {
            return of_http(service, http);
        }
        let text = error.to_string();
        // Only the text has the status of a listing, a deletion in bulk, or a request for credentials.
        let response = text.split_once("status code: ").map_or("", |(_, response)| response);
        let is_404 = matches!(error, NotFound { .. }) || response.starts_with("404");
        let Some(code) = element(&text, "Code") else {
            let code_of_deletion = text.rsplit_once("(code: ").map(|(_, code)| code);
            // A proxy's page may repeat the URL, which can have one of Azure's shared access signatures.
            let told = text
                .split_once("sig=")
                .or_else(|| text.split_once("sig%3D"))
                .map_or(&*text, |(told, _)| told);
            return match error {
                _ if is_404 => Self::Unrouted,
                _ if response.starts_with("400") && is_busy(response)
                    || code_of_deletion.is_some_and(|code| is_busy(code) || code.starts_with('5')) =>
                {
                    Self::Busy("the server asks to try again later".to_owned())
                }
                PermissionDenied { .. } | Unauthenticated { .. } => {
                    Self::Refused(printable(told).into_owned())
                }
                _ => Self::Failed(printable(told).into_owned()),
            };
        };
        // Azure's has further lines, with the request's id. Google names a missing permission only in the details.
        let message =
            element(&text, "Message").and_then(|message| message.lines().next()).unwrap_or_default();
        let details = element(&text, "Details").filter(|_| code == "AccessDenied").unwrap_or_default();
        let answer = printable(format!("{code}: {message} {details}").trim_end()).into_owned();
        match code {
            "NoSuchBucket" | "ContainerNotFound" => Self::NoBucket,
            "NoSuchKey" | "BlobNotFound" if matches!(error, NotFound { .. }) => Self::NotFound,
            "NoSuchKey" => Self::bucket_taken_for_object(service),
            _ if is_404 => Self::Unrouted,
            "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => Self::Archived,
            "InvalidRange" => Self::InvalidRange(answer),
            _ if is_busy(code) => Self::Busy(answer),
            _ if service != Service::S3 => Self::Refused(answer),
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

fn is_busy(code: &str) -> bool {
    let code = code.to_ascii_lowercase();
    BUSY_CODES.iter().any(|part| code.contains(part))
}

/// What `http` has found out already is among the causes.
pub(super) fn of_http(service: Service, error: &HttpError) -> BucketError {
    if let Some(known) = causes(error).find_map(|cause| cause.downcast_ref::<BucketError>()) {
        return known.clone();
    }
    let request = causes(error).find_map(|cause| cause.downcast_ref::<reqwest::Error>());
    let is_of_tls = |cause: &&io::Error| cause.kind() == io::ErrorKind::InvalidData;
    let tls = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>()).filter(is_of_tls).last();
    let root = printable(&causes(error).last().unwrap_or(error).to_string()).into_owned();
    match (request, tls) {
        (Some(request), Some(tls)) if request.is_connect() => BucketError::Failed(format!(
            "{}; the variable {} names a PEM file with the certificates to trust",
            printable(&explain(tls)),
            service.variable("CA_BUNDLE")
        )),
        (Some(request), _) if request.is_builder() || request.is_redirect() => BucketError::Failed(root),
        (Some(request), _) if request.is_connect() => BucketError::Unsent(root),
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

pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
