//! The token that Amazon MSK accepts with OAUTHBEARER: a URL for the action `kafka-cluster:Connect`, presigned with Signature Version 4.
//!
//! object_store presigns only for S3, and only for the present time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use ottla_bucket::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
/// As with AWS's own signers.
const LIFETIME_SECONDS: &str = "900";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// `agent` names the program, and is not signed.
pub fn sign(credential: &AwsCredential, region: &str, now: Timestamp, agent: &str) -> String {
    let host = format!("kafka.{region}.amazonaws.com");
    let (day, time) = (now.strftime("%Y%m%d").to_string(), now.strftime("%Y%m%dT%H%M%SZ").to_string());
    let scope_parts = [day.as_str(), region, SERVICE, "aws4_request"];
    let scope = scope_parts.join("/");
    let signer = format!("{}/{scope}", credential.key_id);
    let mut parameters = vec![
        ("Action", "kafka-cluster:Connect"),
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", &signer),
        ("X-Amz-Date", &time),
        ("X-Amz-Expires", LIFETIME_SECONDS),
        ("X-Amz-SignedHeaders", "host"),
    ];
    parameters.extend(credential.token.as_deref().map(|token| ("X-Amz-Security-Token", token)));

    let mut sorted = parameters.clone();
    sorted.sort_unstable();
    let request =
        format!("GET\n/\n{}\nhost:{host}\n\nhost\n{}", query(&sorted), hex::encode(Sha256::digest("")));
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex::encode(Sha256::digest(request)));
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let key = scope_parts.into_iter().fold(secret, |key, part| mac(&key, part));
    let signature = hex::encode(mac(&key, &text));

    parameters.extend([("X-Amz-Signature", signature.as_str()), ("User-Agent", agent)]);
    URL_SAFE_NO_PAD.encode(format!("https://{host}/?{}", query(&parameters)))
}

fn query(parameters: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, RESERVED));
    parameters.iter().map(pair).collect::<Vec<_>>().join("&")
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URLs are those in the tokens of aws-msk-iam-sasl-signer-python 1.0.2, for the same time and credentials.
    #[test]
    fn tokens_equal_those_of_the_signer_of_aws() {
        for (region, session_token, url) in [
            (
                "eu-west-1",
                None,
                "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256\
                 &X-Amz-Credential=DUMMYKEYID%2F20250304%2Feu-west-1%2Fkafka-cluster%2Faws4_request&X-Amz-Date=20250304T050607Z\
                 &X-Amz-Expires=900&X-Amz-SignedHeaders=host\
                 &X-Amz-Signature=ab41c3b93065fd465105001e3a5619a7f91a843541f44e317287b8fa2a76f5d3\
                 &User-Agent=aws-msk-iam-sasl-signer-python%2F1.0.2",
            ),
            (
                "us-gov-east-1",
                Some("dummy/session+token=="),
                "https://kafka.us-gov-east-1.amazonaws.com/?Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256\
                 &X-Amz-Credential=DUMMYKEYID%2F20250304%2Fus-gov-east-1%2Fkafka-cluster%2Faws4_request&X-Amz-Date=20250304T050607Z\
                 &X-Amz-Expires=900&X-Amz-SignedHeaders=host&X-Amz-Security-Token=dummy%2Fsession%2Btoken%3D%3D\
                 &X-Amz-Signature=89f0f0e52cc5d751be3642ac98c46582f0d274149ac1616a0927fc58d308b356\
                 &User-Agent=aws-msk-iam-sasl-signer-python%2F1.0.2",
            ),
        ] {
            let credential = AwsCredential {
                key_id: "DUMMYKEYID".to_owned(),
                secret_key: "dummy/secret+key".to_owned(),
                token: session_token.map(str::to_owned),
            };
            let now = "2025-03-04T05:06:07Z".parse().unwrap();
            let token = sign(&credential, region, now, "aws-msk-iam-sasl-signer-python/1.0.2");
            assert_eq!(String::from_utf8(URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap(), url);
        }
    }
}
