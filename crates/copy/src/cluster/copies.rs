//! Asks the target's controller to describe and change copies.

use bytes::Bytes;
use ottla_client_sdk::internals::{ask_controller, check};
use ottla_client_sdk::{Client, Error as ClientError, ErrorCode};
use ottla_protocol::generated::alter_copies::{
    AlterCopiesRequest, AlterCopiesResponse, DescribedCopy, WantedCopy,
};

use crate::error::Error;
use crate::model::Cut;

const VERSIONS: (i16, i16) = (0, 0);
/// The controller's limit for one request.
const TOPICS_MAX: usize = 10_000;
/// The lowest `ottla.version` of a target.
const TARGET_LEVEL_MIN: i16 = 13;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Describe = 0,
    Claim = 1,
    Note = 2,
    Open = 3,
    Release = 4,
    Round = 5,
    Seal = 6,
    Reclaim = 7,
    Replace = 8,
    Report = 9,
    Heartbeat = 10,
    Configure = 11,
    Discard = 12,
}

impl Action {
    fn returns_copies(self) -> bool {
        !matches!(self, Self::Round | Self::Report | Self::Heartbeat | Self::Configure | Self::Discard)
    }
}

fn refused(code: ErrorCode, message: Option<String>) -> ClientError {
    ClientError::Refused { what: "AlterCopies".to_owned(), code, message }
}

pub(super) async fn ask(
    client: &Client,
    request: &AlterCopiesRequest,
) -> Result<AlterCopiesResponse, ClientError> {
    let checked = |response: &AlterCopiesResponse| {
        let message = response.error_message.as_ref();
        check(response.error_code, |code| refused(code, message.map(ToString::to_string)))
    };
    // The controller knows all topics: one that it does not know will not appear.
    let judge = |response: &AlterCopiesResponse| match checked(response) {
        Err(error) if error.code() != Some(ErrorCode::UnknownTopicId) => Err(error),
        _ => Ok(()),
    };
    let response = ask_controller(client, request, VERSIONS, judge).await?;
    checked(&response).map(|()| response)
}

/// Returns the copies in the order of `topics`, if the action has any. They are changed all at once, unless they are too many for one request.
pub(super) async fn alter(
    client: &Client,
    action: Action,
    mut topics: &[WantedCopy],
) -> Result<Vec<DescribedCopy>, ClientError> {
    let (mut described, mut count_max) = (Vec::with_capacity(topics.len()), TOPICS_MAX);
    // Even without topics, since the answer tells whether the cluster takes copies.
    loop {
        let (some, rest) = topics.split_at(count_max.min(topics.len()));
        let request =
            AlterCopiesRequest { action: action as i8, topics: some.to_vec(), ..Default::default() };
        match ask(client, &request).await {
            Err(error) if error.code() == Some(ErrorCode::MessageTooLarge) && some.len() > 1 => {
                count_max = some.len() / 2;
                continue;
            }
            Err(error) => return Err(error),
            Ok(response) => {
                if response.topics.len() != some.len() && action.returns_copies() {
                    return Err(refused(ErrorCode::UnknownServerError, None));
                }
                described.extend(response.topics);
            }
        }
        topics = rest;
        if topics.is_empty() {
            return Ok(described);
        }
    }
}

/// Fails unless the cluster is an Ottla with at least [`TARGET_LEVEL_MIN`].
pub(super) async fn check_level(client: &Client) -> Result<(), Error> {
    let features = match client.admin().describe_features().await {
        Err(ClientError::Unsupported { .. }) => Vec::new(),
        features => features.map_err(Error::Target)?,
    };
    let Some(feature) = features.iter().find(|feature| feature.name == "ottla.version") else {
        return Err(Error::Refused(
            "the target is not an Ottla cluster, so offsets cannot be preserved: check its address, or copy with MirrorMaker".to_owned(),
        ));
    };
    match feature.finalized.unwrap_or(0) {
        TARGET_LEVEL_MIN.. => Ok(()),
        level => Err(Error::Refused(format!(
            "the target has ottla.version {level}, but copying requires at least {TARGET_LEVEL_MIN}: upgrade its nodes, and run \
             `ottla cluster upgrade` there"
        ))),
    }
}

/// Says why a cluster takes no copies, if that is what `error` means.
pub(super) async fn explain(client: &Client, error: ClientError) -> Error {
    match error {
        ClientError::Unsupported { .. }
        | ClientError::Refused { code: ErrorCode::UnsupportedVersion, .. } => {
            check_level(client).await.err().unwrap_or(Error::Target(error))
        }
        ClientError::Refused { code: ErrorCode::ClusterAuthorizationFailed, .. } => lack_of_alter(),
        error => Error::Target(error),
    }
}

pub(super) fn lack_of_alter() -> Error {
    Error::Refused(
        "copying to the target requires the Alter permission on the cluster: authenticate as a user who has it, or ask an \
         administrator to grant it".to_owned(),
    )
}

pub(super) fn is_opened(copy: &DescribedCopy) -> bool {
    !copy.closed && !copy.origin.is_empty()
}

/// The note that keeps the cuts of a topic. It has no field names, since a topic may have thousands of partitions.
pub(super) fn note_of(cuts: &[Cut]) -> Bytes {
    let cuts: Vec<_> = cuts.iter().map(|cut| (cut.start, cut.end, &cut.tail)).collect();
    serde_json::to_vec(&cuts).expect("numbers can be encoded").into()
}

/// `None` for a note of another format.
pub(super) fn cuts_of(note: &[u8]) -> Option<Vec<Cut>> {
    let cuts: Vec<_> = serde_json::from_slice(note).ok()?;
    Some(cuts.into_iter().map(|(start, end, tail)| Cut { start, end, tail }).collect())
}
