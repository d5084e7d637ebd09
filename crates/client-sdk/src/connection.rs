//! One connection to a broker, and the API versions that both sides support.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode, ResponseHeader};
use ottla_protocol::sasl::SaslLogin;
use ottla_protocol::wire::{Encoded, Message, Reader, Str, Writer};
use ottla_transport::client::{
    Client as Transport, ClientError, ClientOptions, ExpectedNode, PendingResponse,
};
use ottla_transport::tls::ClientTls;
use tokio::time::Instant;

use crate::contact::Contact;
use crate::error::{Error, check};
use crate::message::{AnyRequest, AnyResponse, api_key};
use crate::oauth::Tokens;
use crate::retry::Backoff;
use crate::throttle::Throttle;

/// Effectively disables the transport's own time limit: each call has its own, and JoinGroup may wait for minutes.
const TRANSPORT_WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The first ApiVersions version that carries the client's name and version (KIP-511).
const API_VERSIONS_NAMED: i16 = 3;

/// The first ApiVersions version in which a client can say which broker it expects (KIP-1242).
pub(crate) const API_VERSIONS_EXPECTING: i16 = 5;

/// The versions of Metadata that this crate sends whose responses have the cluster id.
const METADATA_WITH_CLUSTER_ID: (i16, i16) = (2, 12);

/// All brokers with SASL have supported this version since 2017.
const SASL_HANDSHAKE_VERSION: i16 = 1;

/// Brokers without this version of Produce delay a throttled response themselves, so that the client need not pause (KIP-219).
const PRODUCE_PAUSES_SINCE: i16 = 6;

/// Amazon MSK limits the rate of new connections with IAM, and fails the authentication of the others with this text.
const RATE_LIMITED: &str = "Too many connects";

/// Options for opening a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionOptions {
    pub client_id: String,
    pub connect_max: Duration,
    pub request_max: Duration,
    pub login: Option<SaslLogin>,
    /// Never set together with `login`.
    pub tokens: Option<Arc<Tokens>>,
    pub tls: Option<Arc<ClientTls>>,
    /// The pauses of all connections that were opened with these options. Nothing waits for it.
    pub any_throttle: Arc<Throttle>,
    pub contact: Arc<Contact>,
}

impl ConnectionOptions {
    pub fn has_login(&self) -> bool {
        self.login.is_some() || self.tokens.is_some()
    }
}

/// The broker that the metadata lists at an address.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedBroker {
    pub cluster_id: String,
    pub node_id: i32,
}

/// One connection. Requests are sent in the order of the calls and answered in that order, so a request that waits in
/// the broker delays those behind it.
#[derive(Debug)]
pub(crate) struct Connection {
    transport: Transport,
    address: Arc<str>,
    versions: HashMap<i16, (i16, i16)>,
    /// The finalized levels of the cluster's features when the connection was opened.
    features: HashMap<Str, i16>,
    request_max: Duration,
    /// Half of the time until the broker requires the client to log in again (KIP-368).
    renew_at: Option<Instant>,
    throttle: Throttle,
    contact: Arc<Contact>,
    any_throttle: Arc<Throttle>,
}

impl Connection {
    /// Connects, logs in and requests the supported API versions, all within `connect_max`. Getting a token has a limit
    /// of its own. A broker of another cluster than that of `expected` is refused.
    pub fn open<'a>(
        address: &'a str,
        options: &'a ConnectionOptions,
        expected: Option<&'a ExpectedBroker>,
    ) -> BoxFuture<'a, Result<Connection, Error>> {
        Box::pin(async move {
            options.contact.note_request();
            let Some(tokens) = &options.tokens else {
                return Connection::open_with(address, options, expected, None).await;
            };
            let mut message = tokens.message(None).await?;
            let mut may_replace = true;
            loop {
                let opened = Connection::open_with(address, options, expected, Some(&message)).await;
                if !matches!(opened, Err(Error::Login { .. })) || !std::mem::take(&mut may_replace) {
                    return opened;
                }
                match tokens.message(Some(&message)).await? {
                    same if same == message => return opened,
                    other => message = other,
                }
            }
        })
    }

    /// `bearer` is the message of a login with a token.
    async fn open_with(
        address: &str,
        options: &ConnectionOptions,
        expected: Option<&ExpectedBroker>,
        bearer: Option<&[u8]>,
    ) -> Result<Connection, Error> {
        let limit = options.connect_max;
        let (mut source, mut backoff) = (ClientError::Timeout(limit), Backoff::default());
        let attempts = async {
            loop {
                match Connection::establish(address, options, expected, bearer).await {
                    Err(Error::Login { reason, .. }) if reason.contains(RATE_LIMITED) => {
                        let cause = Arc::new(std::io::Error::other(reason));
                        source = ClientError::Connect { address: address.to_owned(), source: cause };
                    }
                    opened => return opened,
                }
                tokio::time::sleep(backoff.next()).await;
            }
        };
        let opened = tokio::time::timeout(limit, attempts).await;
        opened.unwrap_or_else(|_elapsed| Err(Error::Connection { broker: address.into(), source }))
    }

    async fn establish(
        address: &str,
        options: &ConnectionOptions,
        expected: Option<&ExpectedBroker>,
        bearer: Option<&[u8]>,
    ) -> Result<Connection, Error> {
        let broker: Arc<str> = address.into();
        let transport_options = ClientOptions {
            client_id: Some(options.client_id.clone()),
            connect_max: options.connect_max,
            request_max: TRANSPORT_WAIT_MAX,
            login: options.login.clone(),
            tls: options.tls.clone(),
            ..ClientOptions::default()
        };
        let mut transport = Transport::connect_with(address.to_owned(), transport_options)
            .await
            .map_err(|source| connect_error(&broker, source))?;
        if let Some(message) = bearer {
            transport
                .log_in_with_token(message.to_vec())
                .await
                .map_err(|source| connect_error(&broker, source))?;
        }
        let now = Instant::now();
        let renew_at = transport.login_ends().map(|end| now + end.saturating_duration_since(now) / 2);
        let mut connection = Connection {
            renew_at,
            throttle: Throttle::default(),
            any_throttle: options.any_throttle.clone(),
            contact: options.contact.clone(),
            transport,
            address: broker,
            versions: HashMap::new(),
            features: HashMap::new(),
            request_max: options.request_max,
        };
        let response = match expected {
            Some(_) => connection.ask_versions(API_VERSIONS_EXPECTING, expected).await?,
            None => None,
        };
        let is_unexpected =
            response.as_ref().is_some_and(|it| it.error_code == ErrorCode::RebootstrapRequired.code());
        match expected.filter(|_| is_unexpected) {
            Some(expected) => connection.check_cluster(&expected.cluster_id).await?,
            None => connection.learn_versions(response).await?,
        }
        Ok(connection)
    }

    /// Another broker than the expected one has answered. It is accepted if it shows that it belongs to the same cluster, since brokers
    /// may share or swap addresses, and refuse what they are not responsible for.
    async fn check_cluster(&mut self, cluster_id: &str) -> Result<(), Error> {
        let found = async {
            self.learn_versions(None).await?;
            let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
            let version = self.version::<MetadataRequest>(METADATA_WITH_CLUSTER_ID)?;
            self.call_within::<_, MetadataResponse>(&request, version, self.request_max).await
        };
        let text = match found.await.ok().and_then(|response| response.cluster_id) {
            Some(found) if found.as_str() == cluster_id => return Ok(()),
            Some(found) => {
                format!("the broker there belongs to cluster {found}, not to cluster {cluster_id}")
            }
            // A broker may close the connection after REBOOTSTRAP_REQUIRED.
            None => format!("the broker there is not the expected one of cluster {cluster_id}"),
        };
        let source = Arc::new(std::io::Error::new(ExpectedNode::MISMATCH, text));
        Err(self.failed(ClientError::Connect { address: self.address.to_string(), source }))
    }

    /// Takes versions and features from a response to ApiVersions, and requests one if there is none yet.
    async fn learn_versions(&mut self, mut response: Option<ApiVersionsResponse>) -> Result<(), Error> {
        for version in [API_VERSIONS_NAMED, 0] {
            if response.is_none() {
                response = self.ask_versions(version, None).await?;
            }
        }
        let response = response.unwrap_or_default();
        check(response.error_code, |code| Error::Refused {
            what: format!("broker {}: ApiVersions", self.address),
            code,
            message: None,
        })?;
        self.versions =
            response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        let features = response.finalized_features.iter();
        self.features =
            features.map(|feature| (feature.name.detached(), feature.max_version_level)).collect();
        Ok(())
    }

    /// `None` when the broker does not support this version of ApiVersions: it then answers in version 0, whatever
    /// version was requested.
    async fn ask_versions(
        &self,
        version: i16,
        expected: Option<&ExpectedBroker>,
    ) -> Result<Option<ApiVersionsResponse>, Error> {
        let request = ApiVersionsRequest {
            client_software_name: Str::from_static("ottla-client-sdk"),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            cluster_id: expected.map(|it| it.cluster_id.as_str().into()),
            node_id: expected.map_or(-1, |it| it.node_id),
            ..ApiVersionsRequest::default()
        };
        let pending = self.send(&request, version).await?;
        let frame = self.receive(self.request_max, pending).await?;
        let refused = frame.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes());
        if refused && version > 0 {
            return Ok(None);
        }
        self.decode(frame, ApiKey::ApiVersions, version).map(Some)
    }

    /// Whether the broker supports KIP-1242.
    pub fn checks_identity(&self) -> bool {
        self.version::<ApiVersionsRequest>((API_VERSIONS_EXPECTING, API_VERSIONS_EXPECTING)).is_ok()
    }

    /// Host and port.
    pub fn address(&self) -> &Arc<str> {
        &self.address
    }

    /// Whether the connection has closed, or will soon be closed because the login expires. The next request then needs
    /// a new one.
    pub fn needs_replacement(&self) -> bool {
        self.renew_at.is_some_and(|at| Instant::now() >= at) || self.transport.closed().is_some()
    }

    /// Closes the connection. Pending requests fail immediately.
    pub fn close(&self) {
        self.transport.close();
    }

    /// The highest version of `Q` from `needed.0` to `needed.1` that both sides support.
    pub fn version<Q: Message>(&self, needed: (i16, i16)) -> Result<i16, Error> {
        self.common_version(api_key::<Q>(), Q::NAME, needed)
    }

    /// Like `version`, for the API of a request.
    pub fn version_of(&self, request: &dyn AnyRequest, needed: (i16, i16)) -> Result<i16, Error> {
        self.common_version(request.api_key(), request.name(), needed)
    }

    fn common_version(&self, key: ApiKey, api: &'static str, needed: (i16, i16)) -> Result<i16, Error> {
        let served = self.versions.get(&key.code()).copied();
        served
            .map(|(min, max)| (min.max(needed.0), max.min(needed.1)))
            .filter(|(min, max)| min <= max)
            .map_or_else(
                || Err(Error::Unsupported { broker: self.address.clone(), api, needed, served }),
                |(_, max)| Ok(max),
            )
    }

    /// The level at which the cluster has finalized a feature; 0 if it has not.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Sends a request and waits for the answer, at most for `limit`.
    pub async fn call_within<Q: Message + Sync, R: Message + Send>(
        &self,
        request: &Q,
        version: i16,
        limit: Duration,
    ) -> Result<R, Error> {
        let mut response = R::default();
        self.exchange(request, version, limit, &mut response).await?;
        Ok(response)
    }

    /// Like `call_within`, but writes the answer to `response`.
    pub async fn exchange(
        &self,
        request: &dyn AnyRequest,
        version: i16,
        limit: Duration,
        response: &mut dyn AnyResponse,
    ) -> Result<(), Error> {
        let pending = self.send(request, version).await?;
        let frame = self.receive(limit, pending).await?;
        self.decode_into(frame, request.api_key(), version, response)
    }

    /// Sends a request. `receive` and `decode` return the answer.
    pub async fn send(&self, request: &dyn AnyRequest, version: i16) -> Result<PendingResponse, Error> {
        let response = self.send_spliced(request, version, &[], true).await?;
        Ok(response.expect("an answer was asked for"))
    }

    /// Like `send`, but inserts `spliced` in order where the request has record fields. Without `answered`, the broker
    /// sends no answer.
    pub async fn send_spliced(
        &self,
        request: &dyn AnyRequest,
        version: i16,
        spliced: &[Bytes],
        answered: bool,
    ) -> Result<Option<PendingResponse>, Error> {
        let body = self.encode(request, version)?;
        assert_eq!(body.splices.len(), spliced.len(), "each place gets its bytes");
        let mut pieces: Vec<&[u8]> = Vec::with_capacity(2 * spliced.len() + 1);
        let mut at = 0;
        for (place, bytes) in body.splices.iter().zip(spliced) {
            pieces.extend([&body.head[at..place.at], &bytes[..]]);
            at = place.at;
        }
        pieces.push(&body.head[at..]);
        // Both are cancel-safe. On a closed connection the request fails at once.
        tokio::select! {
            biased;
            () = self.throttle.over() => {}
            () = self.transport.ended() => {}
        }
        if answered {
            self.contact.note_request();
        }
        // A broker that hangs does not read, so the write could block forever.
        let sent = self.transport.send_pieces(request.api_key(), version, &pieces, answered);
        let sent = self.throttle.within(self.request_max, sent).await;
        sent.unwrap_or(Err(ClientError::Timeout(self.request_max))).map_err(|source| self.failed(source))
    }

    fn encode(&self, request: &dyn AnyRequest, version: i16) -> Result<Encoded, Error> {
        let mut writer = Writer::with_capacity(256);
        request.write_to(&mut writer, version);
        writer
            .finish()
            .map_err(|source| self.failed(ClientError::Encode { message: request.name(), version, source }))
    }

    pub async fn receive(&self, limit: Duration, pending: PendingResponse) -> Result<Bytes, Error> {
        let frame = self.throttle.within(limit, pending).await;
        let frame =
            frame.unwrap_or(Err(ClientError::Timeout(limit))).map_err(|source| self.failed(source))?;
        self.contact.note_response();
        Ok(frame)
    }

    /// Decodes an answer, and begins the pause that it demands.
    pub fn decode<R: Message + Send>(&self, frame: Bytes, api_key: ApiKey, version: i16) -> Result<R, Error> {
        let mut response = R::default();
        self.decode_into(frame, api_key, version, &mut response)?;
        Ok(response)
    }

    fn decode_into(
        &self,
        frame: Bytes,
        api_key: ApiKey,
        version: i16,
        response: &mut dyn AnyResponse,
    ) -> Result<(), Error> {
        let mut reader = Reader::new(frame);
        let _header = ResponseHeader::read(&mut reader, api_key.response_header_version(version));
        response.read_from(&mut reader, version);
        // Bytes after the message are ignored, as in Java's client: librdkafka's mock cluster sends some.
        reader.check().map_err(|source| {
            self.failed(ClientError::Decode { message: response.name(), version, source })
        })?;
        let produce = self.versions.get(&ApiKey::Produce.code());
        if produce.is_none_or(|(_, newest)| *newest >= PRODUCE_PAUSES_SINCE) {
            self.throttle.begin(response.throttle_time_ms());
            self.any_throttle.begin(response.throttle_time_ms());
        }
        Ok(())
    }

    fn failed(&self, source: ClientError) -> Error {
        Error::Connection { broker: self.address.clone(), source }
    }
}

fn connect_error(broker: &Arc<str>, source: ClientError) -> Error {
    let broker = broker.clone();
    match source {
        ClientError::Login { user, reason } => Error::Login { broker, user: Some(user), reason },
        source => Error::Connection { broker, source },
    }
}

/// The SASL mechanisms that a listener accepts, requested on a separate connection; empty when it requires no login or
/// does not answer.
pub(crate) async fn required_mechanisms(address: &str, options: &ConnectionOptions) -> Vec<String> {
    let transport = ClientOptions {
        client_id: Some(options.client_id.clone()),
        connect_max: options.connect_max,
        request_max: options.connect_max,
        tls: options.tls.clone(),
        ..ClientOptions::default()
    };
    let Ok(transport) = Transport::connect_with(address.to_owned(), transport).await else {
        return Vec::new();
    };
    // No mechanism has an empty name, so the broker refuses it and lists those that it supports.
    let answer = transport.call(&SaslHandshakeRequest::default(), SASL_HANDSHAKE_VERSION).await;
    let answer: SaslHandshakeResponse = answer.unwrap_or_default();
    answer.mechanisms.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
    use ottla_protocol::wire::Records;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// More than the buffers of both sockets hold.
    const RECORDS_BYTES: u32 = 64 << 20;

    #[tokio::test]
    async fn a_broker_that_reads_nothing_does_not_hold_the_writer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let broker = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; stream.read_u32().await.unwrap() as usize];
            stream.read_exact(&mut request).await.unwrap();
            let versions = ApiVersionsResponse::default().encode(API_VERSIONS_NAMED).unwrap();
            let answer = [&request[4..8], &versions[..]].concat();
            stream.write_u32(u32::try_from(answer.len()).unwrap()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
            stream
        });
        let options = ConnectionOptions {
            client_id: "test".to_owned(),
            any_throttle: Arc::default(),
            contact: Arc::default(),
            connect_max: Duration::from_secs(60),
            request_max: Duration::from_secs(2),
            login: None,
            tokens: None,
            tls: None,
        };
        let connection = Connection::open(&address, &options, None).await.unwrap();
        let _hanging = broker.await.unwrap();
        let records = Records::Spliced(RECORDS_BYTES);
        let partition_data = vec![PartitionProduceData { records, ..PartitionProduceData::default() }];
        let topic_data = vec![TopicProduceData { partition_data, ..TopicProduceData::default() }];
        let request = ProduceRequest { topic_data, ..ProduceRequest::default() };
        let records = [Bytes::from(vec![0; RECORDS_BYTES as usize])];
        let sent = connection.send_spliced(&request, 9, &records, true);
        let sent = tokio::time::timeout(Duration::from_secs(60), sent);
        let error = sent.await.expect("an end of the wait").unwrap_err();
        assert!(matches!(error, Error::Connection { source: ClientError::Timeout(_), .. }), "{error}");
    }
}
