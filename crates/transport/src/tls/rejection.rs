//! Identifies clients whose certificates are rejected. rustls neither tells a verifier which connection it
//! works for nor keeps a rejected certificate, so the subject is passed in a task-local variable.

use std::cell::Cell;
use std::io;

use rustls::Error;

use super::principal::distinguished_name;
use crate::server::ConnectionInfo;

/// Maximum length that is kept of an unverified subject.
const SUBJECT_BYTES_MAX: usize = 1024;

tokio::task_local! {
    static SUBJECT: Cell<Option<String>>;
}

/// Whether a server's handshake has failed because the client's certificate is missing, invalid or unmapped.
#[must_use]
pub fn is_certificate_rejection(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| {
        inner.is::<Unmapped>()
            || matches!(
                inner.downcast_ref(),
                Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented)
            )
    })
}

/// Why a valid certificate has no principal.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unmapped(pub String);

/// Runs a handshake. The subject of a certificate that it rejects becomes the connection's unmapped name.
pub(crate) async fn with_rejected_subject<F: Future>(connection: &ConnectionInfo, handshake: F) -> F::Output {
    let observed = async {
        let result = handshake.await;
        connection.set_unmapped_name(SUBJECT.with(Cell::take).as_deref());
        result
    };
    SUBJECT.scope(Cell::new(None), observed).await
}

pub(super) fn note_rejected(certificate: &[u8]) {
    let Ok(name) = distinguished_name(certificate) else { return };
    let name = name[..name.floor_char_boundary(SUBJECT_BYTES_MAX)].to_owned();
    // Outside of `with_rejected_subject`, the subject is not needed.
    SUBJECT.try_with(|subject| subject.set(Some(name))).ok();
}
