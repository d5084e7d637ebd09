//! DescribeUserScramCredentials: lists the SCRAM mechanisms for which users have passwords.

use ottla_broker_records::api::request::Context;
use ottla_controller::describe_user_scram_credentials;
use ottla_protocol::generated::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

/// Answers DescribeUserScramCredentials.
pub(crate) fn handle(
    Context { state, .. }: &Context,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    describe_user_scram_credentials(&state.image(), request)
}
