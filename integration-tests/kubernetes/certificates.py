"""The nodes' certificate, with the names that docs/secure/kubernetes.md asks for."""

import ssl
from contextlib import suppress
from functools import partial

from namespace import run

HOSTS = ("ottla-broker", "*.ottla-broker", "*.ottla-coordinator", "ottla-registry", "ottla-console")
request = partial(run, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


def issue_certificate(namespace, directory, addresses=(), subject="/CN=ottla-node"):
    """Writes a new one to the directory and to the Secret, and returns it."""
    ca, ca_key, certificate, key = (directory / name for name in ("ca.crt", "ca.key", "tls.crt", "tls.key"))
    if not ca.exists():
        request("-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign", "-keyout", ca_key, "-out", ca)
    names = [f"DNS:{host}.{namespace.name}.svc" for host in HOSTS] + [f"IP:{address}" for address in addresses]
    extensions = ("-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={','.join(names)}")
    request("-subj", subject, *extensions, "-CA", ca, "-CAkey", ca_key, "-keyout", key, "-out", certificate)
    namespace.secret("ottla-tls", {file.name: file.read_text() for file in (ca, certificate, key)})
    return certificate.read_text()


def certificate_at(host, port):
    """None while nothing answers there."""
    with suppress(OSError):
        return ssl.get_server_certificate((host, port), timeout=10)
