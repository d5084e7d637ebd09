//! The kinds of object storage, and their names for the same things.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    /// Amazon's, or any other server with its API.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage, whose buckets are called containers.
    Azure,
}

impl Service {
    pub(crate) const ALL: [Service; 3] = [Service::S3, Service::Google, Service::Azure];

    pub(crate) fn scheme(self) -> &'static str {
        match self {
            Service::S3 => "s3://",
            Service::Google => "gs://",
            Service::Azure => "az://",
        }
    }

    /// The full name of a variable that each service has, such as `TIMEOUT`.
    pub(crate) fn variable(self, name: &str) -> String {
        match self {
            Service::S3 => format!("AWS_{name}"),
            Service::Google => format!("GOOGLE_{name}"),
            Service::Azure => format!("AZURE_{name}"),
        }
    }

    pub(crate) fn endpoint_hint(self) -> &'static str {
        match self {
            Service::S3 => "check that AWS_ENDPOINT_URL does not have the bucket's name in its host or path",
            Service::Google => {
                "check that GOOGLE_BASE_URL does not have the bucket's name in its host or path"
            }
            Service::Azure => {
                "check that the storage account's endpoint does not have the container's name in its path"
            }
        }
    }
}
