//! Client files for Amazon MSK. The command gets only dummy credentials, and none of this machine's variables for AWS.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::{mock_cluster, text};

const IAM: &str = "sasl.mechanism=AWS_MSK_IAM
sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler
sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required";
const OAUTH: &str = "sasl.mechanism=OAUTHBEARER
sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler
sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "DUMMY"), ("AWS_SECRET_ACCESS_KEY", "dummy")];

/// Runs a command with these lines as the end of its client file. Also returns the mechanisms and messages of its logins.
fn run(lines: &str, args: &[&str], variables: &[(&str, &str)]) -> (Output, Vec<String>) {
    run_rate_limited(0, lines, args, variables)
}

fn run_rate_limited(
    refused_count: usize,
    lines: &str,
    args: &[&str],
    variables: &[(&str, &str)],
) -> (Output, Vec<String>) {
    let (address, logins) = mock_cluster::start_with_logins(refused_count);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\n{lines}"))
        .unwrap();
    let mut command = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla")));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
        command.env_remove(name);
    }
    command.envs([("AWS_REGION", "eu-west-1"), ("NO_PROXY", "*"), ("no_proxy", "*")]);
    command.envs(variables.iter().copied()).args(["topic", "list", "--command-config"]).arg(file.path());
    let output = command.args(args).output().unwrap();
    (output, logins.try_iter().collect())
}

/// The URL in the token of the first login.
fn signed_url(lines: &str, variables: &[(&str, &str)]) -> String {
    let (output, logins) = run(lines, &[], variables);
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(logins[0], "OAUTHBEARER");
    let token = logins[1].strip_prefix("n,,\x01auth=Bearer ").unwrap().strip_suffix("\x01\x01").unwrap();
    text(&URL_SAFE_NO_PAD.decode(token).unwrap())
}

#[test]
fn both_forms_of_a_file_for_iam_authenticate_with_a_signed_url() {
    for lines in [format!("{IAM};"), format!("{OAUTH} \\\n;\\")] {
        let url = signed_url(&lines, &KEYS);
        assert!(
            url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"),
            "{url}"
        );
        assert!(url.contains("&X-Amz-Credential=DUMMY%2F") && !url.contains("Security-Token"), "{url}");
    }
}

#[test]
fn the_temporary_credentials_of_a_container_sign_the_token() {
    let issuer = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/role", issuer.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = issuer.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        let body = r#"{"AccessKeyId":"ROLE","SecretAccessKey":"dummy","Token":"a+b","Expiration":"2999-01-01T00:00:00Z"}"#;
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "dummy").unwrap();
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", address.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
    ];
    let url = signed_url(&format!("{IAM};"), &variables);
    assert!(
        url.contains("&X-Amz-Credential=ROLE%2F") && url.contains("&X-Amz-Security-Token=a%2Bb&"),
        "{url}"
    );
}

#[test]
fn an_option_that_is_not_supported_is_refused_unless_another_login_replaces_that_of_the_file() {
    let lines = format!("{IAM} awsProfileName=\"work\";");
    let (refused, logins) = run(&lines, &[], &KEYS);
    assert_eq!((refused.status.code(), logins.len()), (Some(2), 0));
    assert!(text(&refused.stderr).contains("awsProfileName is not supported"), "{}", text(&refused.stderr));

    let (_, logins) = run(&lines, &["--user", "ann", "--mechanism", "plain"], &[("OTTLA_PASSWORD", "x")]);
    assert_eq!(logins[..2], ["PLAIN", "\0ann\0x"]);
}

#[test]
fn a_connection_that_exceeds_the_rate_limit_is_retried() {
    let (output, _) = run_rate_limited(3, &format!("{IAM};"), &[], &KEYS);
    assert!(output.status.success(), "{}", text(&output.stderr));
}
