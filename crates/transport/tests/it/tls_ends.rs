//! A server and a client that speak TLS with each other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::generated::ApiKey;
use ottla_transport::client::{Client, ClientError, ClientOptions};
use ottla_transport::server::{Reply, ReplyFrame, ServerOptions};
use ottla_transport::tls::{ClientTls, PrincipalRules, Secret, ServerTls, Store, TlsError, TlsOptions};

use super::support::{TestServer, serve_with};
use crate::certificates::Authority;

pub fn pem(text: String) -> Option<Store> {
    Some(Store::Pem { place: "the test", text: Secret(text), password: None })
}

/// Answers with the request's body behind its number; tells who asked last.
pub fn echo(options: TlsOptions, rules: &str) -> (TestServer, Arc<Mutex<Option<String>>>) {
    let tls = ServerTls::new(options, Some(PrincipalRules::parse(rules).unwrap())).unwrap();
    let asked = Arc::new(Mutex::new(None));
    let told = asked.clone();
    let server = serve_with(ServerOptions::default(), Some(tls), move |connection, frame| {
        *told.lock().unwrap() = connection.principal().map(str::to_owned);
        // Behind the key, the version, the number and the client's name of four letters.
        Reply::Ready(ReplyFrame::new([&frame[4..8], &frame[14..]].concat()))
    });
    (server, asked)
}

pub async fn connect(
    server: &TestServer,
    host: &str,
    tls: &Result<Arc<ClientTls>, TlsError>,
) -> Result<Client, ClientError> {
    let options = ClientOptions {
        client_id: Some("test".to_owned()),
        tls: Some(tls.clone().unwrap()),
        request_max: Duration::from_secs(20),
        ..ClientOptions::default()
    };
    Client::connect_with(format!("{host}:{}", server.address.port()), options).await
}

pub async fn ask(client: &Client, body: &[u8]) -> Result<Bytes, ClientError> {
    Ok(client.send(ApiKey::Metadata, 1, body).await?.await?.slice(4..))
}

pub fn trusting(authority: &Authority) -> TlsOptions {
    TlsOptions { trust: pem(authority.pem.clone()), ..TlsOptions::default() }
}
