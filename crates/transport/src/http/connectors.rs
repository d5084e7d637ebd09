//! How ureq connects. Its own ways have other rules for `NO_PROXY` and for trust than the rest of Ottla.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector,
    Transport, TransportAdapter,
};

use crate::proxy::Proxies;
use crate::tls::{Store, https_config};

/// Each link leaves alone a connection that an earlier one has made.
pub(super) fn chain(trust: Option<Store>, proxies: Proxies) -> impl Connector {
    Exempt(proxies).chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(Tls(trust))
}

/// Goes past the proxy. It decides for each connection, since a redirect may lead to another host.
#[derive(Debug)]
struct Exempt(Proxies);

impl Connector for Exempt {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<Self::Out>, Error> {
        if details.config.proxy().is_none() || !self.0.is_exempt(details.uri.host().unwrap_or_default()) {
            return Ok(None);
        }
        let direct = ConnectionDetails {
            addrs: details.resolver.resolve(details.uri, details.config, details.timeout)?,
            current_time: details.current_time.clone(),
            run_connector: details.run_connector.clone(),
            register_shutdown: details.register_shutdown.clone(),
            ..*details
        };
        Ok(TcpConnector::default().connect(&direct, None::<()>)?.map(Transport::boxed))
    }
}

#[derive(Debug)]
struct Tls(Option<Store>);

impl<In: Transport> Connector<In> for Tls {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails, plain: Option<In>) -> Result<Option<Self::Out>, Error> {
        let Some(plain) = plain.map(Transport::boxed) else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(plain));
        }
        let config = Arc::new(https_config(self.0.clone()).map_err(lasting)?);
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(lasting)?;
        let mut connection = ClientConnection::new(config, name).map_err(lasting)?;
        let mut socket = TransportAdapter::new(plain, details.current_time.clone());
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket)?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Encrypted { buffers, stream: StreamOwned::new(connection, socket) }.boxed()))
    }
}

/// Of the kind that a refused certificate has, which is not tried again.
fn lasting(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

struct Encrypted {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encrypted").finish_non_exhaustive()
    }
}
