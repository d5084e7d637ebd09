//! AlterUserScramCredentials: sets and removes passwords of users.

use std::collections::BTreeSet;

use ottla_broker_records::api::request::Context;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::wire::Str;

/// Forwards the request to the controller, and responds when the users can log in here with their new passwords. Users with reserved names,
/// who could not log in by SCRAM, are refused.
pub(crate) async fn handle(
    context: Context,
    mut request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let (controller, state) = (context.controller(), context.state);
    let users = request.upsertions.iter().map(|change| &change.name);
    let reserved: BTreeSet<Str> =
        users.filter(|user| state.authentication.is_reserved(user)).cloned().collect();
    // All changes of a user are made, or none of them.
    request.upsertions.retain(|change| !reserved.contains(&change.name));
    request.deletions.retain(|change| !reserved.contains(&change.name));
    let mut response = controller.decide(&request).await;
    let text = "This name is reserved for nodes, which do not log in by SCRAM: choose another name.";
    response.results.extend(reserved.into_iter().map(|user| AlterUserScramCredentialsResult {
        user,
        error_code: ErrorCode::UnacceptableCredential.code(),
        error_message: Some(text.into()),
        ..Default::default()
    }));
    response
}
