//! AlterUserScramCredentials sets and deletes users' passwords; DescribeUserScramCredentials lists who has one.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::image::{MetadataImage, MetadataRecord, credential_record};
use ottla_cluster::limits::{SALT_BYTES_MAX, USER_NAME_BYTES_MAX};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::generated::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use ottla_protocol::generated::records::RemoveUserScramCredentialRecord;
use ottla_protocol::sasl::{ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism};
use ottla_protocol::wire::Str;

use super::quota::RequestBudget;
use super::{Controller, Outcome, Refusal, code_and_message, named_twice};

impl Controller<'_> {
    /// Changes the credentials of users; each user's changes are made all or not at all.
    pub fn alter_user_scram_credentials(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Outcome<AlterUserScramCredentialsResponse> {
        let deletions = request.deletions.iter().map(|change| (change.name.as_str(), change.mechanism));
        let upsertions = request.upsertions.iter().map(|change| (change.name.as_str(), change.mechanism));
        let twice = named_twice(deletions.chain(upsertions));
        let is_late = request.first_only && self.image.had_users();
        let allowed = |user: &str, mechanism: i8| {
            if is_late {
                let text = "The cluster has users, or had some.";
                return Err((ErrorCode::OperationNotAttempted, text.to_owned()));
            }
            if twice.contains(&(user, mechanism)) {
                let text = "A user credential cannot be altered twice in the same request.";
                return Err((ErrorCode::DuplicateResource, text.to_owned()));
            }
            Ok(())
        };
        let mut users: BTreeMap<&str, Result<Vec<MetadataRecord>, Refusal>> = BTreeMap::new();
        let mut note = |user, change: Result<MetadataRecord, Refusal>| {
            let changes = users.entry(user).or_insert_with(|| Ok(Vec::new()));
            match (changes, change) {
                (Ok(changes), Ok(change)) => changes.push(change),
                (changes @ Ok(_), Err(refusal)) => *changes = Err(refusal),
                (Err(_), _) => {}
            }
        };
        for change in &request.deletions {
            let user = change.name.as_str();
            note(user, allowed(user, change.mechanism).and_then(|()| self.deletion(change)));
        }
        for change in &request.upsertions {
            let user = change.name.as_str();
            note(user, allowed(user, change.mechanism).and_then(|()| upsertion(change)));
        }
        let (mut records, mut results) = (Vec::new(), Vec::with_capacity(users.len()));
        let mut budget = RequestBudget::default();
        for (user, changes) in users {
            let user = Str::from(user);
            let mut result = AlterUserScramCredentialsResult { user, ..Default::default() };
            match changes.and_then(|changes| budget.charge(changes)) {
                Ok(changes) => records.extend(changes),
                Err(refusal) => (result.error_code, result.error_message) = code_and_message(refusal),
            }
            results.push(result);
        }
        if !records.is_empty() {
            records.extend(self.image.users_note());
        }
        self.apply_records(&records);
        Outcome { records, response: AlterUserScramCredentialsResponse { results, ..Default::default() } }
    }

    fn deletion(&self, change: &ScramCredentialDeletion) -> Result<MetadataRecord, Refusal> {
        let mechanism = checked(&change.name, change.mechanism)?;
        let credentials = self.image.users().get(change.name.as_str());
        if credentials.is_none_or(|credentials| !credentials.contains_key(&mechanism)) {
            let text = "Attempt to delete a user credential that does not exist.";
            return Err((ErrorCode::ResourceNotFound, text.to_owned()));
        }
        let record = RemoveUserScramCredentialRecord {
            name: change.name.detached(),
            mechanism: mechanism.code(),
            ..RemoveUserScramCredentialRecord::default()
        };
        Ok(record.into())
    }
}

fn upsertion(change: &ScramCredentialUpsertion) -> Result<MetadataRecord, Refusal> {
    let mechanism = checked(&change.name, change.mechanism)?;
    let unacceptable = |text: &str| (ErrorCode::UnacceptableCredential, text.to_owned());
    let iterations = u32::try_from(change.iterations).unwrap_or(0);
    if iterations < ITERATIONS_MIN {
        return Err(unacceptable("Too few iterations."));
    }
    if iterations > ITERATIONS_MAX {
        return Err(unacceptable("Too many iterations."));
    }
    if change.salt.is_empty() || change.salt.len() > SALT_BYTES_MAX {
        return Err(unacceptable("The salt is empty or too long."));
    }
    if change.salted_password.len() != mechanism.hash_bytes() {
        return Err(unacceptable("The salted password is not as long as the mechanism's hash."));
    }
    let credential = ScramCredential::new(mechanism, &change.salted_password, &change.salt, iterations);
    Ok(credential_record(&change.name, &credential))
}

fn checked(user: &str, mechanism: i8) -> Result<ScramMechanism, Refusal> {
    if user.is_empty() || user.len() > USER_NAME_BYTES_MAX {
        let text = "Username must not be empty, nor too long.";
        return Err((ErrorCode::UnacceptableCredential, text.to_owned()));
    }
    ScramMechanism::from_code(mechanism)
        .ok_or_else(|| (ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism.".to_owned()))
}

/// Lists which users have which credentials, never their contents. Without names, all users are listed.
#[must_use]
pub fn describe_user_scram_credentials(
    image: &MetadataImage,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let asked = request.users.as_deref().unwrap_or_default();
    let names: BTreeSet<&str> = match asked {
        [] => image.users().keys().map(String::as_str).collect(),
        some => some.iter().map(|user| user.name.as_str()).collect(),
    };
    let twice = named_twice(asked.iter().map(|user| user.name.as_str()));
    let describe = |name: &str| {
        let refused = |code: ErrorCode, text: &str| DescribeUserScramCredentialsResult {
            error_code: code.code(),
            error_message: Some(format!("{text}: {name}").into()),
            ..DescribeUserScramCredentialsResult::default()
        };
        let mut result = match image.users().get(name) {
            _ if twice.contains(name) => refused(
                ErrorCode::DuplicateResource,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
            None => refused(
                ErrorCode::ResourceNotFound,
                "Attempt to describe a user credential that does not exist",
            ),
            Some(credentials) => {
                let infos = credentials.values().map(|credential| CredentialInfo {
                    mechanism: credential.mechanism.code(),
                    iterations: i32::try_from(credential.iterations).unwrap_or(i32::MAX),
                    ..CredentialInfo::default()
                });
                DescribeUserScramCredentialsResult { credential_infos: infos.collect(), ..Default::default() }
            }
        };
        result.user = name.into();
        result
    };
    let results = names.into_iter().map(describe).collect();
    DescribeUserScramCredentialsResponse { results, ..DescribeUserScramCredentialsResponse::default() }
}
