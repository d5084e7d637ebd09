//! A client connection.

use super::ClientError;
use super::node::{self, ExpectedNode};
use super::silence::{self, Watched};
use crate::limits::{FRAME_RESERVE_BYTES_MAX, LENGTH_PREFIX_BYTES, RESPONSE_BYTES_MAX};
use crate::network::{Established, Network};
use crate::tls::{ClientTls, explain};
use bytes::Bytes;
use ottla_protocol::generated::{ApiKey, RequestHeader, ResponseHeader};
use ottla_protocol::sasl::SaslLogin;
use ottla_protocol::wire::{EncodeError, Message, Reader, Str, Writer};
use std::collections::HashMap;
use std::fmt::Display;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep};
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

/// How a client connects, and how long it waits.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// The client id in each request.
    pub client_id: Option<String>,
    /// How long to wait for the connection.
    pub connect_max: Duration,
    /// How long to wait for an answer.
    pub request_max: Duration,
    /// Closes the connection if an answer is awaited and no byte arrives for this long. Requests then fail with
    /// [`ClientError::Timeout`].
    pub silence_max: Option<Duration>,
    /// Closes the connection if the other host acknowledges no packet for this long, which also works if
    /// answers may take long. Needs the feature `server`.
    pub unacknowledged_max: Option<Duration>,
    /// A longer response closes the connection.
    pub response_bytes_max: usize,
    /// How to log in after connecting, if the listener requires a login.
    pub login: Option<SaslLogin>,
    /// TLS settings, if the listener speaks TLS.
    pub tls: Option<Arc<ClientTls>>,
    /// What establishes the connection, if not the operating system.
    pub network: Option<Arc<dyn Network>>,
    /// The node that must answer, for connections between the nodes of a cluster. These use the last known address while the host
    /// name does not resolve. Ignored if there is a `network`.
    pub node: Option<ExpectedNode>,
}

/// How a client proves its identity, and verifies the broker's.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// [`ClientOptions::login`].
    pub login: Option<SaslLogin>,
    /// [`ClientOptions::tls`].
    pub tls: Option<Arc<ClientTls>>,
}

impl ClientOptions {
    /// The same options with these credentials.
    #[must_use]
    pub fn with(self, credentials: &Credentials) -> ClientOptions {
        let Credentials { login, tls } = credentials.clone();
        ClientOptions { login, tls, ..self }
    }
}

impl Default for ClientOptions {
    fn default() -> ClientOptions {
        ClientOptions {
            client_id: Some("ottla".to_owned()),
            connect_max: Duration::from_secs(10),
            request_max: Duration::from_secs(30),
            silence_max: None,
            unacknowledged_max: None,
            response_bytes_max: RESPONSE_BYTES_MAX,
            login: None,
            tls: None,
            network: None,
            node: None,
        }
    }
}

/// One connection to a broker. Many tasks may send requests concurrently. Requests are sent in the order of the calls, and none
/// waits for another's answer. Dropping the client closes the connection.
#[derive(Debug)]
pub struct Client {
    options: ClientOptions,
    peer: SocketAddr,
    local: SocketAddr,
    /// Held while a frame is written.
    writer: tokio::sync::Mutex<FrameWriter>,
    pending: Arc<Mutex<Pending>>,
    reader: JoinHandle<()>,
    /// When the broker requires another login, if it does.
    pub(super) login_ends: Option<Instant>,
}

struct FrameWriter {
    stream: Box<dyn AsyncWrite + Send + Unpin>,
    next_correlation_id: i32,
    /// A frame was begun and not completed: the broker could not parse anything that follows.
    torn: bool,
}

impl std::fmt::Debug for FrameWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrameWriter").field("torn", &self.torn).finish_non_exhaustive()
    }
}

/// The requests that wait for an answer, and why the connection ended, if it has.
#[derive(Debug, Default)]
struct Pending {
    by_correlation_id: HashMap<i32, oneshot::Sender<Bytes>>,
    closed: Option<Arc<str>>,
    /// Cancelled when the connection has ended.
    ended: CancellationToken,
    /// The limit, if the connection was closed for being silent.
    silence: Option<Duration>,
}

impl Pending {
    /// The error of a request on a connection that has ended for this reason.
    fn error(&self, reason: Arc<str>) -> ClientError {
        self.silence.map_or(ClientError::Closed(reason), ClientError::Timeout)
    }
}

impl Client {
    /// Connects with the default options.
    ///
    /// # Errors
    /// `Connect`.
    pub async fn connect(address: impl ToSocketAddrs + Display) -> Result<Client, ClientError> {
        Client::connect_with(address, ClientOptions::default()).await
    }

    /// Connects, and logs in if the options say so.
    ///
    /// # Errors
    /// `Connect`, also if it takes too long; `Tls`, `Login`, and the errors of a request.
    pub async fn connect_with(
        address: impl ToSocketAddrs + Display,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let name = address.to_string();
        if let Some(node) = options.node.clone().filter(|_| options.network.is_none()) {
            return node::connect(name, node, options).await;
        }
        let connect_max = options.connect_max;
        let connected = tokio::time::timeout(connect_max, Client::establish(address, &name, options)).await;
        let mut client =
            connected.unwrap_or_else(|_| Err(unreachable(&name, io::ErrorKind::TimedOut.into())))?;
        client.log_in_as_configured().await?;
        Ok(client)
    }

    /// Logs in if the options say so.
    pub(super) async fn log_in_as_configured(&mut self) -> Result<(), ClientError> {
        let Some(login) = self.options.login.clone() else { return Ok(()) };
        let limit = self.options.connect_max;
        tokio::time::timeout(limit, self.log_in(&login)).await.unwrap_or(Err(ClientError::Timeout(limit)))
    }

    /// Establishes the connection, with TLS if the options say so. `name` is `host:port`.
    async fn establish(
        address: impl ToSocketAddrs,
        name: &str,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let failed = |error| unreachable(name, error);
        if let Some(network) = &options.network {
            let Established { stream, peer, local } =
                network.connect(name.to_owned()).await.map_err(failed)?;
            return match options.tls.clone() {
                None => Ok(Client::from_halves(tokio::io::split(stream), peer, local, options)),
                Some(tls) => {
                    let stream = connect_tls(&tls, name, stream).await?;
                    Ok(Client::from_halves(tokio::io::split(stream), peer, local, options))
                }
            };
        }
        let stream = connect_any(address, options.connect_max).await.map_err(failed)?;
        Client::from_socket(stream, name, options).await
    }

    /// A client on a connected socket, with TLS if the options say so. `name` is `host:port`.
    pub(super) async fn from_socket(
        stream: TcpStream,
        name: &str,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let failed = |error| unreachable(name, error);
        stream.set_nodelay(true).map_err(failed)?;
        if let Some(Err(error)) =
            options.unacknowledged_max.map(|it| silence::limit_unacknowledged(&stream, it))
        {
            // Some sandboxes lack these options. The timeouts of requests still apply.
            tracing::debug!(%error, "cannot set the TCP timeouts of a connection");
        }
        let (peer, local) = (stream.peer_addr().map_err(failed)?, stream.local_addr().map_err(failed)?);
        match options.tls.clone() {
            None => Ok(Client::from_halves(stream.into_split(), peer, local, options)),
            Some(tls) => {
                let stream = connect_tls(&tls, name, stream).await?;
                Ok(Client::from_halves(tokio::io::split(stream), peer, local, options))
            }
        }
    }

    /// A client on both halves of an established connection.
    fn from_halves(
        (read_half, write_half): (
            impl AsyncRead + Send + Unpin + 'static,
            impl AsyncWrite + Send + Unpin + 'static,
        ),
        peer: SocketAddr,
        local: SocketAddr,
        options: ClientOptions,
    ) -> Client {
        let pending = Arc::new(Mutex::new(Pending::default()));
        let reader = tokio::spawn(read_responses(
            read_half,
            options.response_bytes_max,
            options.silence_max,
            pending.clone(),
        ));
        let stream = Box::new(write_half);
        let writer = tokio::sync::Mutex::new(FrameWriter { stream, next_correlation_id: 0, torn: false });
        Client { options, peer, local, writer, pending, reader, login_ends: None }
    }

    /// The broker's address.
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// This side's address.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// When the login expires and the broker will close the connection (KIP-368); `None` for never. This client does not log in
    /// again: use another connection instead.
    #[must_use]
    pub fn login_ends(&self) -> Option<Instant> {
        self.login_ends
    }

    /// Sends a request and waits for its answer; `R` is the request's response type.
    ///
    /// # Errors
    /// Any [`ClientError`] except `Connect`.
    pub async fn call<Q: Message, R: Message>(&self, request: &Q, version: i16) -> Result<R, ClientError> {
        let api_key = api_key_of::<Q>(version)?;
        let mut writer = Writer::new();
        request.write(&mut writer, version);
        let body = writer.finish_bytes().map_err(|source| ClientError::Encode {
            message: Q::NAME,
            version,
            source,
        })?;
        let response = self.send(api_key, version, &body).await?.await?;
        let mut reader = Reader::new(response);
        let _header = ResponseHeader::read(&mut reader, api_key.response_header_version(version));
        let message = R::read(&mut reader, version);
        reader.finish().map_err(|source| ClientError::Decode { message: R::NAME, version, source })?;
        Ok(message)
    }

    /// Sends a request's header and its encoded body. Returns when they have been written. The returned future resolves to the
    /// answer, from the response header on, no matter how many requests follow meanwhile.
    ///
    /// # Errors
    /// `Closed`.
    pub async fn send(
        &self,
        api_key: ApiKey,
        version: i16,
        body: &[u8],
    ) -> Result<PendingResponse, ClientError> {
        self.send_pieces(api_key, version, &[body], true)
            .await
            .map(|response| response.expect("an answer was asked for"))
    }

    /// Like `send`, for a body in several pieces, which are not copied together first. Without `answered`, there is no answer to wait for.
    ///
    /// # Errors
    /// `Closed`.
    pub async fn send_pieces(
        &self,
        api_key: ApiKey,
        version: i16,
        pieces: &[&[u8]],
        answered: bool,
    ) -> Result<Option<PendingResponse>, ClientError> {
        let mut writer = self.writer.lock().await;
        if writer.torn {
            return Err(ClientError::Closed("an earlier request was only partly sent".into()));
        }
        let correlation_id = writer.next_correlation_id;
        writer.next_correlation_id = correlation_id.wrapping_add(1);
        let header_version = api_key.request_header_version(version);
        let header = RequestHeader {
            request_api_key: api_key.code(),
            request_api_version: version,
            correlation_id,
            client_id: self.options.client_id.as_deref().map(Str::from),
            ..RequestHeader::default()
        };
        let failed =
            |source| ClientError::Encode { message: "RequestHeader", version: header_version, source };
        let mut head = Writer::with_capacity(64);
        header.write(&mut head, header_version);
        let head = head.finish_bytes().map_err(failed)?;
        let length = head.len() + pieces.iter().map(|piece| piece.len()).sum::<usize>();
        let said = i32::try_from(length).map_err(|_beyond| failed(EncodeError::TooLong { length }))?;
        let said = said.to_be_bytes();
        if let Some(reason) = self.closed() {
            return Err(self.error(reason));
        }
        let response = answered.then(|| self.expect_response(correlation_id));
        // If this future is dropped during the write, the connection can no longer be used.
        writer.torn = true;
        let mut frame = Vec::with_capacity(2 + pieces.len());
        frame.extend([IoSlice::new(&said), IoSlice::new(&head)]);
        frame.extend(pieces.iter().map(|piece| IoSlice::new(piece)));
        let written = tokio::select! {
            biased;
            written = write_all(&mut writer.stream, &mut frame) => written,
            () = self.ended(), if self.options.silence_max.is_some() => Err(io::ErrorKind::BrokenPipe.into()),
        };
        if let Err(error) = written {
            return Err(self.error(close(&self.pending, explain(&error))));
        }
        writer.torn = false;
        Ok(response)
    }

    /// Sends a request that has no answer (a produce with acks=0).
    ///
    /// # Errors
    /// `Closed`.
    pub async fn send_one_way(&self, api_key: ApiKey, version: i16, body: &[u8]) -> Result<(), ClientError> {
        self.send_pieces(api_key, version, &[body], false).await.map(|_none| ())
    }

    fn error(&self, reason: Arc<str>) -> ClientError {
        self.pending.lock().expect("no panic under this lock").error(reason)
    }

    fn expect_response(&self, correlation_id: i32) -> PendingResponse {
        let (sender, receiver) = oneshot::channel();
        let mut pending = self.pending.lock().expect("no panic under this lock");
        // If the connection has ended meanwhile, the sender is dropped here, and the future returns that error.
        if pending.closed.is_none() {
            pending.by_correlation_id.insert(correlation_id, sender);
        }
        PendingResponse {
            correlation_id,
            receiver,
            wait_max: self.options.request_max,
            deadline: Box::pin(tokio::time::sleep(self.options.request_max)),
            pending: self.pending.clone(),
        }
    }

    /// Why the connection ended, if it has.
    #[must_use]
    pub fn closed(&self) -> Option<Arc<str>> {
        self.pending.lock().expect("no panic under this lock").closed.clone()
    }

    /// Waits until the connection has ended.
    pub async fn ended(&self) {
        let ended = self.pending.lock().expect("no panic under this lock").ended.clone();
        ended.cancelled().await;
    }

    /// Closes the connection: pending requests fail immediately.
    pub fn close(&self) {
        self.reader.abort();
        close(&self.pending, "by this side".to_owned());
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.close();
    }
}

pub(super) fn unreachable(name: &str, error: io::Error) -> ClientError {
    ClientError::Connect { address: name.to_owned(), source: Arc::new(error) }
}

/// Connects to the first of a host's addresses that accepts. The time is shared, so that an address that never answers leaves some
/// for those after it.
async fn connect_any(address: impl ToSocketAddrs, limit: Duration) -> io::Result<TcpStream> {
    let begun = Instant::now();
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let mut last = io::Error::new(io::ErrorKind::InvalidInput, "the host name has no address");
    for (tried, address) in addresses.iter().enumerate() {
        let share = limit.saturating_sub(begun.elapsed()) / (addresses.len() - tried) as u32;
        let connected = tokio::time::timeout(share, TcpStream::connect(address)).await;
        match connected.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Completes the TLS handshake with the host in `name`.
async fn connect_tls<S>(tls: &ClientTls, name: &str, stream: S) -> Result<TlsStream<S>, ClientError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let host = name.rsplit_once(':').map_or(name, |(host, _port)| host);
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let secured = tls.connect(host, stream).await;
    secured.map_err(|error| match error.kind() {
        // A broker that is starting or stopping closes connections, too. If it rejected TLS, it would send an alert.
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            unreachable(name, error)
        }
        _ => ClientError::Tls { address: name.to_owned(), reason: error.to_string() },
    })
}

fn api_key_of<Q: Message>(version: i16) -> Result<ApiKey, ClientError> {
    let known = Q::KEY.filter(|_| Q::VERSIONS.0 <= version && version <= Q::VERSIONS.1);
    known.and_then(ApiKey::from_i16).ok_or(ClientError::NotARequest { message: Q::NAME, version })
}

/// The answer to a request that was sent: a future of the response frame (header and message). Dropping it discards the answer, and
/// does not affect others.
#[derive(Debug)]
pub struct PendingResponse {
    correlation_id: i32,
    receiver: oneshot::Receiver<Bytes>,
    wait_max: Duration,
    deadline: Pin<Box<Sleep>>,
    pending: Arc<Mutex<Pending>>,
}

impl PendingResponse {
    /// The correlation id of the response.
    #[must_use]
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }
}

impl Future for PendingResponse {
    type Output = Result<Bytes, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match Pin::new(&mut self.receiver).poll(context) {
            Poll::Ready(Ok(frame)) => Poll::Ready(Ok(frame)),
            Poll::Ready(Err(_dropped)) => {
                let pending = self.pending.lock().expect("no panic under this lock");
                let reason =
                    pending.closed.clone().unwrap_or_else(|| "its correlation id was used again".into());
                Poll::Ready(Err(pending.error(reason)))
            }
            Poll::Pending => {
                ready!(self.deadline.as_mut().poll(context));
                Poll::Ready(Err(ClientError::Timeout(self.wait_max)))
            }
        }
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        let mut pending = self.pending.lock().expect("no panic under this lock");
        pending.by_correlation_id.remove(&self.correlation_id);
    }
}

/// Fails all pending requests. The first reason is kept and returned.
fn close(pending: &Mutex<Pending>, reason: String) -> Arc<str> {
    let mut pending = pending.lock().expect("no panic under this lock");
    pending.by_correlation_id.clear();
    pending.ended.cancel();
    pending.closed.get_or_insert_with(|| reason.into()).clone()
}

async fn write_all(stream: &mut (impl AsyncWrite + Unpin), mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    // Skips empty pieces: writing nothing would look like the end of the stream.
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        let written = stream.write_vectored(slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut slices, written);
    }
    // TLS buffers what the socket has not taken yet.
    stream.flush().await
}

async fn read_responses(
    stream: impl AsyncRead + Unpin,
    bytes_max: usize,
    silence_max: Option<Duration>,
    pending: Arc<Mutex<Pending>>,
) {
    let (has_read, lock) = (AtomicBool::new(false), || pending.lock().expect("no panic under this lock"));
    let reason = tokio::select! {
        biased;
        reason = deliver_responses(Watched { stream, has_read: &has_read }, bytes_max, &pending) => reason,
        limit = silence::detect(silence_max, &has_read, || !lock().by_correlation_id.is_empty()) => {
            lock().silence = Some(limit);
            format!("nothing has arrived for {limit:?}")
        }
    };
    close(&pending, reason);
}

/// Returns why the stream has ended.
async fn deliver_responses(
    stream: impl AsyncRead + Unpin,
    bytes_max: usize,
    pending: &Mutex<Pending>,
) -> String {
    let mut stream = BufReader::new(stream);
    loop {
        match read_frame(&mut stream, bytes_max).await {
            Ok(Some(frame)) => {
                let Some(id) = frame.first_chunk::<4>() else { break "response without a header".to_owned() };
                let id = i32::from_be_bytes(*id);
                let waits = pending.lock().expect("no panic under this lock").by_correlation_id.remove(&id);
                // There is no sender any more for a request that timed out.
                if let Some(sender) = waits {
                    let _forgotten = sender.send(frame);
                }
            }
            Ok(None) => break "by the peer".to_owned(),
            Err(error) => break explain(&error),
        }
    }
}

/// The next frame; `None` at the end of the stream.
pub(super) async fn read_frame(
    stream: &mut (impl AsyncReadExt + Unpin),
    bytes_max: usize,
) -> io::Result<Option<Bytes>> {
    let mut prefix = [0; LENGTH_PREFIX_BYTES];
    match stream.read_exact(&mut prefix).await {
        Ok(_all) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let length = i32::from_be_bytes(prefix);
    let bytes = usize::try_from(length).ok().filter(|bytes| *bytes <= bytes_max).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("response of {length} bytes, at most {bytes_max} allowed"),
        )
    })?;
    // Grows as the bytes arrive, since the announced length may be wrong. Memory that is not written to costs only address space.
    let mut frame = Vec::with_capacity(bytes.min(FRAME_RESERVE_BYTES_MAX));
    let read = stream.take(bytes as u64).read_to_end(&mut frame).await?;
    if read < bytes { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(Some(frame.into())) }
}
