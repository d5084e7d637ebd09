//! A proxy with TLS on either side.

use std::io;
use std::net::SocketAddr;

use ottla_dump::proxy::ProxyTls;
use ottla_protocol::generated::metadata::MetadataResponse;
use ottla_protocol::wire::Message;
use ottla_transport::network::Stream;
use ottla_transport::tls::{Acceptor, ClientAuth, ClientTls, Secret, Store, TlsOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::certificates::{Authority, Issued};
use crate::proxy::{PATIENCE, RunningProxy, metadata};
use crate::support::request;

const PASSWORD: &[u8] = b"correct-horse";

/// Options that trust `authority`. With `own` keys, a server requires the certificates of clients.
fn options(authority: &Authority, own: Option<Issued>) -> TlsOptions {
    let store = |text| Store::Pem { place: "the test", text: Secret(text), password: None };
    let (keys, trust) = (own.map(|own| store(own.store())), Some(store(authority.pem.clone())));
    TlsOptions { keys, trust, client_auth: ClientAuth::Required, ..TlsOptions::default() }
}

async fn send(stream: &mut impl Stream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat()).await?;
    stream.flush().await
}

async fn receive(stream: &mut impl Stream) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; stream.read_u32().await?.min(1 << 24) as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

/// A broker with mutual TLS for one connection. It responds to Metadata with its address, and echoes SaslAuthenticate.
async fn broker(authority: &Authority) -> SocketAddr {
    let acceptor = Acceptor::new(&options(authority, Some(authority.host(&["127.0.0.1"])))).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        if let Ok(mut stream) = acceptor.accept(&mut socket).await {
            while let Ok(frame) = receive(&mut stream).await {
                let body = match frame[1] {
                    3 => metadata(&[("127.0.0.1", address.port())]).encode(1).unwrap().to_vec(),
                    _ => [&[0, 0, 255, 255], &frame[11..]].concat(),
                };
                send(&mut stream, &[&frame[4..8], &body].concat()).await.unwrap();
            }
        }
        // Unread bytes would cause a reset, which may overtake the alert.
        socket.shutdown().await.ok();
        socket.read_to_end(&mut Vec::new()).await.ok();
    });
    address
}

/// Authenticates with a token that needs many TLS records, and returns the advertised address.
async fn session(proxy: SocketAddr, tls: Option<(TlsOptions, &str)>) -> io::Result<(String, i32)> {
    let talk = async {
        let socket = TcpStream::connect(proxy).await?;
        let mut stream: Box<dyn Stream> = match tls {
            Some((options, host)) => Box::new(ClientTls::new(options).unwrap().connect(host, socket).await?),
            None => Box::new(socket),
        };
        send(&mut stream, &request(3, 1, 1, false, &[255; 4])).await?;
        let response = MetadataResponse::decode(receive(&mut stream).await?.split_off(4).into(), 1).unwrap();
        let token = PASSWORD.repeat(400_000);
        send(
            &mut stream,
            &request(36, 0, 2, false, &[&(token.len() as u32).to_be_bytes(), &token[..]].concat()),
        )
        .await?;
        assert!(receive(&mut stream).await?.ends_with(&token));
        Ok((response.brokers[0].host.to_string(), response.brokers[0].port))
    };
    tokio::time::timeout(PATIENCE, talk).await.unwrap()
}

/// Runs one session through a proxy. Returns the advertised host if it succeeds, the proxy's output, and its omissions.
fn through(
    authority: &Authority,
    tls: ProxyTls,
    client: Option<(TlsOptions, &str)>,
) -> (Option<String>, String, Vec<String>) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let upstream = runtime.block_on(broker(authority));
    let is_decoded = tls.clients.is_some() || client.is_none();
    let proxy = RunningProxy::with_tls(upstream, tls);
    let advertised = runtime.block_on(session(proxy.address, client)).ok();
    let port = if is_decoded { proxy.address.port() } else { upstream.port() };
    assert!(advertised.as_ref().is_none_or(|(_, found)| *found == i32::from(port)), "{advertised:?}");
    let output = proxy.output.clone();
    proxy.finish();
    (advertised.map(|(host, _)| host), output.text(), output.omissions())
}

fn both_sides(authority: &Authority, is_required: bool) -> ProxyTls {
    let client_auth = if is_required { ClientAuth::Required } else { ClientAuth::None };
    let listener =
        TlsOptions { client_auth, ..options(authority, Some(authority.host(&["localhost", "127.0.0.1"]))) };
    let brokers = ClientTls::new(options(authority, Some(authority.client("proxy")))).unwrap();
    ProxyTls { brokers: Some(brokers), clients: Some(Acceptor::new(&listener).unwrap()), is_required }
}

#[test]
fn addresses_are_rewritten_and_credentials_masked_with_tls() {
    let ours = Authority::new("ours");
    for host in [None, Some("127.0.0.1"), Some("localhost")] {
        let client = host.map(|host| (options(&ours, None), host));
        let (advertised, output, omissions) = through(&ours, both_sides(&ours, false), client);
        assert_eq!(advertised.as_deref(), host.or(Some("127.0.0.1")), "the certificate must be valid for it");
        assert_eq!(output.matches("bytes masked").count(), 2);
        assert!(
            !output.contains("horse") && !output.contains("\"error\"") && omissions.is_empty(),
            "{output}"
        );
    }
}

#[test]
fn a_required_client_certificate_is_verified() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let with = |own| Some((options(&ours, own), "localhost"));
    assert!(through(&ours, both_sides(&ours, true), with(Some(ours.client("app")))).0.is_some());
    for (client, why) in [
        (None, "does not use TLS"),
        (with(None), "sent no certificate"),
        (with(Some(theirs.client("app"))), "with the client failed"),
    ] {
        let (advertised, output, _) = through(&ours, both_sides(&ours, true), client);
        assert!(advertised.is_none() && output.contains(why) && output.lines().count() == 1, "{output}");
    }
}

#[test]
fn a_failed_handshake_with_the_broker_is_explained() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    for (trusted, why) in
        [(&theirs, "the TLS handshake with the broker 127.0.0.1:"), (&ours, "but this side has none")]
    {
        let tls = ProxyTls {
            brokers: Some(ClientTls::new(options(trusted, None)).unwrap()),
            ..ProxyTls::default()
        };
        let (advertised, output, _) = through(&ours, tls, None);
        assert!(advertised.is_none() && output.contains(why), "{output}");
    }
}

#[test]
fn tls_that_the_proxy_cannot_decrypt_is_reported() {
    let ours = Authority::new("ours");
    let client = Some((options(&ours, Some(ours.client("app"))), "127.0.0.1"));
    for (client, advice) in [(client, "--listen-certificate"), (None, "--ca FILE")] {
        let has_tls = client.is_some();
        let (advertised, output, omissions) = through(&ours, ProxyTls::default(), client);
        assert_eq!(advertised.is_some(), has_tls, "the bytes are forwarded");
        assert_eq!(output.matches("encrypted with TLS").count(), 1, "{output}");
        assert!(matches!(&omissions[..], [only] if only.contains(advice)), "{omissions:?}");
    }
}
