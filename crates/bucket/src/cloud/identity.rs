//! The AWS credentials that a bucket would get, for requests to other services of AWS.

use std::sync::Arc;

use object_store::aws::{AwsCredential, AwsCredentialProvider};

use super::variables::Variables;
use super::{BucketError, Service, amazon};

/// Where the variables say that AWS credentials come from.
#[derive(Clone)]
pub struct AwsIdentity(AwsCredentialProvider);

impl AwsIdentity {
    /// Sends no request. The error says what is wrong with the variables, without a secret.
    pub fn new(environment: impl Iterator<Item = (String, String)>) -> Result<Self, String> {
        // The library gives out its ways to credentials only as part of a bucket's client.
        let client = amazon::builder("none", &Variables::new(Service::S3, environment))?.build();
        Ok(Self(client.map_err(|error| error.to_string())?.credentials().clone()))
    }

    /// Temporary ones are renewed before they expire. The error has no secret.
    pub async fn credential(&self) -> Result<Arc<AwsCredential>, String> {
        self.0.get_credential().await.map_err(|error| match BucketError::of(Service::S3, &error) {
            BucketError::Unrouted => BucketError::NotFound.to_string(),
            error => error.to_string(),
        })
    }
}
