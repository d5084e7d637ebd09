//! The TLS settings of `ottla dump proxy`.

use anyhow::{Context, Result};
use ottla_dump::proxy::ProxyTls;
use ottla_protocol::settings::typed;
use ottla_transport::tls::{Acceptor, ClientAuth, ClientTls, Secret, Store, StoreFormat, TlsOptions};

use super::options::ProxyArgs;
use crate::login;
use crate::settings::Settings;

/// Reads the keys and certificates of both sides. Also returns whether any client can use the proxy's client certificate.
pub fn of_proxy(args: &ProxyArgs, settings: &Settings) -> Result<(ProxyTls, bool)> {
    let upstream = settings.tls()?;
    let brokers = upstream.clone().map(ClientTls::new).transpose().context("TLS")?;
    let client_keys = upstream.and_then(|options| options.keys);
    let is_required = args.listen_ca.is_some();
    let lends_certificate = client_keys.is_some() && !is_required;
    let own_keys = listen_keys(args)?;
    let is_explicit = own_keys.is_some() || is_required;
    let options = TlsOptions {
        keys: own_keys.or(client_keys),
        trust: args.listen_ca.as_ref().map(|path| Store::file(typed::path(path))),
        client_auth: if is_required { ClientAuth::Required } else { ClientAuth::None },
        ..TlsOptions::default()
    };
    anyhow::ensure!(options.keys.is_some() || !is_required, "--listen-ca requires --listen-certificate FILE");
    // The client certificate has been read already, which is possible only once if it comes from a pipe.
    let has_certificate = is_explicit || options.keys.is_some() && options.check_files().is_ok();
    let clients = has_certificate.then(|| Acceptor::new(&options)).transpose().context("TLS for clients")?;
    Ok((ProxyTls { brokers, clients, is_required }, lends_certificate))
}

fn listen_keys(args: &ProxyArgs) -> Result<Option<Store>> {
    let paths = Vec::from_iter(args.listen_certificate.iter().chain(&args.listen_key_file).map(typed::path));
    let Some(key) = paths.last() else { return Ok(None) };
    let password = match &args.listen_key_password_file {
        Some(file) => Some(login::read(file)?),
        None => login::ask_if_locked(key, "use --listen-key-password-file FILE")?,
    };
    Ok(Some(Store::Files {
        paths,
        format: StoreFormat::Any,
        password: password.map(Secret),
        key_password: None,
    }))
}
