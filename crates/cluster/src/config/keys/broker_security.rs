//! Keys of a broker about users and encryption.

use std::time::Duration;

use super::super::Check::{Any, AtLeast, OneOf};
use super::super::Scope::{Listener, PerBroker, ReadOnly};
use super::super::Status::Honoured;
use super::super::Type::{Boolean, Class, Double, Int, List, Long, Password, Short, Text};
use super::reasons::{
    BUILT_IN_VALIDATOR, BY_VERSIONS, JAVA, KERBEROS, NEW_CERTIFICATES, NO_SCOPES, OAUTH_CLIENT, TOKENS,
};
use crate::config::{Key, KeyDef};

keys! {
    pub const ALLOW_EVERYONE_IF_NO_ACL_FOUND: Key<bool> = KeyDef::new(
        "allow.everyone.if.no.acl.found", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether everyone may do everything with a resource that has no access control entry. Only takes effect with authorizer.class.name."),
    );
    pub const AUTHORIZER_CLASS_NAME: Key<String> = KeyDef::new(
        "authorizer.class.name", Text, Some(""), ReadOnly, Any,
        Honoured("org.apache.kafka.metadata.authorizer.StandardAuthorizer: clients may only do what access control entries allow. Empty: everyone may do everything."),
    );
    pub const CONNECTION_FAILED_AUTHENTICATION_DELAY_MS: Key<Duration> = KeyDef::new(
        "connection.failed.authentication.delay.ms", Int, Some("100"), ReadOnly, AtLeast(0),
        Honoured("How long the response to a failed login is delayed."),
    );
    pub const CONNECTIONS_MAX_REAUTH_MS: Key<Duration> = KeyDef::new(
        "connections.max.reauth.ms", Long, Some("0"), ReadOnly, Any,
        Honoured("Time within which a client has to log in again, or its connection is closed. 0: no limit, except the expiry of its token. Can also be set for one listener (with the prefix listener.name.NAME.) or for one mechanism on it (listener.name.NAME.MECHANISM.)."),
    );
    pub const DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS: Key<i64> =
        KeyDef::new("delegation.token.expiry.check.interval.ms", Long, Some("3600000"), ReadOnly, Any, TOKENS);
    pub const DELEGATION_TOKEN_EXPIRY_TIME_MS: Key<i64> =
        KeyDef::new("delegation.token.expiry.time.ms", Long, Some("86400000"), ReadOnly, Any, TOKENS);
    pub const DELEGATION_TOKEN_MAX_LIFETIME_MS: Key<i64> =
        KeyDef::new("delegation.token.max.lifetime.ms", Long, Some("604800000"), ReadOnly, Any, TOKENS);
    pub const DELEGATION_TOKEN_SECRET_KEY: Key<Option<String>> =
        KeyDef::new("delegation.token.secret.key", Password, None, ReadOnly, Any, TOKENS).sensitive();
    pub const OTTLA_METRICS_PRINCIPALS: Key<String> = KeyDef::new(
        "ottla.metrics.principals", Text, Some(""), ReadOnly, Any,
        Honoured("Principals that may read all of /metrics without the Describe permission on the cluster, separated by semicolons: User:prometheus. It grants nothing else. With an authorizer, a scraper that does not authenticate gets no series that name topics or groups."),
    );
    pub const OTTLA_NODE_PRINCIPALS: Key<String> = KeyDef::new(
        "ottla.node.principals", Text, Some(""), ReadOnly, Any,
        Honoured("Principals that count as nodes besides this node's own, on controller listeners and the inter-broker listener, separated by semicolons: User:old;User:new. It allows changing the nodes' PLAIN user or certificate subject by rolling restarts. With an authorizer, add them to super.users too. Whoever can authenticate as one of them controls the cluster."),
    );
    pub const OTTLA_OAUTHBEARER_GROUPS_CLAIM_NAME: Key<String> = KeyDef::new(
        "ottla.oauthbearer.groups.claim.name", Text, Some(""), ReadOnly, Any,
        Honoured("The claim of a token that lists the user's groups, such as groups or realm_access.roles. For each of them, the client also has the principal Group:NAME. It can have the same prefixes as the sasl.oauthbearer keys."),
    );
    pub const PRINCIPAL_BUILDER_CLASS: Key<String> = KeyDef::new(
        "principal.builder.class", Class, Some("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), PerBroker, Any,
        JAVA,
    );
    pub const SASL_CLIENT_CALLBACK_HANDLER_CLASS: Key<Option<String>> =
        KeyDef::new("sasl.client.callback.handler.class", Class, None, ReadOnly, Any, JAVA);
    pub const SASL_ENABLED_MECHANISMS: Key<Vec<String>> = KeyDef::new(
        "sasl.enabled.mechanisms", List, Some("GSSAPI"), Listener, Any,
        Honoured("Mechanisms with which clients can log in on listeners with the protocol SASL_PLAINTEXT or SASL_SSL: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI (Kerberos). A change does not affect existing connections."),
    );
    pub const SASL_JAAS_CONFIG: Key<Option<String>> = KeyDef::new(
        "sasl.jaas.config", Password, None, Listener, Any,
        Honoured("To be set as listener.name.NAME.MECHANISM.sasl.jaas.config. Contains the users of PLAIN with their passwords (user_NAME), and the login of this node at other nodes (username, password), which is read at the start only. Users of SCRAM are in the metadata instead. For OAUTHBEARER, its options ssl.truststore.* name the authorities that are trusted when keys are fetched. For GSSAPI, keyTab and principal name the broker's keytab and its principal, and are read at the start only."),
    ).sensitive();
    pub const SASL_KERBEROS_KINIT_CMD: Key<String> =
        KeyDef::new("sasl.kerberos.kinit.cmd", Text, Some("/usr/bin/kinit"), PerBroker, Any, KERBEROS);
    pub const SASL_KERBEROS_MIN_TIME_BEFORE_RELOGIN: Key<i64> =
        KeyDef::new("sasl.kerberos.min.time.before.relogin", Long, Some("60000"), PerBroker, Any, KERBEROS);
    pub const SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES: Key<Vec<String>> = KeyDef::new(
        "sasl.kerberos.principal.to.local.rules", List, Some("DEFAULT"), ReadOnly, Any,
        Honoured("Rules that map a Kerberos principal to a user name; the first that matches applies. DEFAULT takes the first component of a principal in the default realm. Can also be set for one listener, with the prefix listener.name.NAME."),
    );
    pub const SASL_KERBEROS_SERVICE_NAME: Key<Option<String>> = KeyDef::new(
        "sasl.kerberos.service.name", Text, None, PerBroker, Any,
        Honoured("The service name for which Kerberos clients request tickets. The broker logs a warning if it is not the first component of its principal."),
    ).read_at_start();
    pub const SASL_KERBEROS_TICKET_RENEW_JITTER: Key<f64> =
        KeyDef::new("sasl.kerberos.ticket.renew.jitter", Double, Some("0.05"), PerBroker, Any, KERBEROS);
    pub const SASL_KERBEROS_TICKET_RENEW_WINDOW_FACTOR: Key<f64> =
        KeyDef::new("sasl.kerberos.ticket.renew.window.factor", Double, Some("0.8"), PerBroker, Any, KERBEROS);
    pub const SASL_LOGIN_CALLBACK_HANDLER_CLASS: Key<Option<String>> =
        KeyDef::new("sasl.login.callback.handler.class", Class, None, ReadOnly, Any, JAVA);
    pub const SASL_LOGIN_CLASS: Key<Option<String>> = KeyDef::new("sasl.login.class", Class, None, ReadOnly, Any, JAVA);
    pub const SASL_LOGIN_CONNECT_TIMEOUT_MS: Key<Option<Duration>> = KeyDef::new(
        "sasl.login.connect.timeout.ms", Int, None, ReadOnly, Any,
        Honoured("How long to wait for the connection when the keys for tokens are fetched. Unset: 10 seconds."),
    );
    pub const SASL_LOGIN_READ_TIMEOUT_MS: Key<Option<Duration>> = KeyDef::new(
        "sasl.login.read.timeout.ms", Int, None, ReadOnly, Any,
        Honoured("How much longer than sasl.login.connect.timeout.ms fetching the keys for tokens may take. Unset: 10 seconds."),
    );
    pub const SASL_LOGIN_REFRESH_BUFFER_SECONDS: Key<i16> =
        KeyDef::new("sasl.login.refresh.buffer.seconds", Short, Some("300"), PerBroker, Any, OAUTH_CLIENT);
    pub const SASL_LOGIN_REFRESH_MIN_PERIOD_SECONDS: Key<i16> =
        KeyDef::new("sasl.login.refresh.min.period.seconds", Short, Some("60"), PerBroker, Any, OAUTH_CLIENT);
    pub const SASL_LOGIN_REFRESH_WINDOW_FACTOR: Key<f64> =
        KeyDef::new("sasl.login.refresh.window.factor", Double, Some("0.8"), PerBroker, Any, OAUTH_CLIENT);
    pub const SASL_LOGIN_REFRESH_WINDOW_JITTER: Key<f64> =
        KeyDef::new("sasl.login.refresh.window.jitter", Double, Some("0.05"), PerBroker, Any, OAUTH_CLIENT);
    pub const SASL_LOGIN_RETRY_BACKOFF_MAX_MS: Key<i64> =
        KeyDef::new("sasl.login.retry.backoff.max.ms", Long, Some("10000"), ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_LOGIN_RETRY_BACKOFF_MS: Key<i64> =
        KeyDef::new("sasl.login.retry.backoff.ms", Long, Some("100"), ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_MECHANISM_CONTROLLER_PROTOCOL: Key<String> = KeyDef::new(
        "sasl.mechanism.controller.protocol", Text, Some("GSSAPI"), ReadOnly, Any,
        Honoured("Mechanism with which nodes log in at coordinators, if the controller listener requires a login. Only PLAIN is supported."),
    );
    pub const SASL_MECHANISM_INTER_BROKER_PROTOCOL: Key<String> = KeyDef::new(
        "sasl.mechanism.inter.broker.protocol", Text, Some("GSSAPI"), ReadOnly, Any,
        Honoured("Mechanism with which brokers log in at each other, if their listener requires a login. Only PLAIN is supported, so there is nothing to change at run time. A broker that is alone needs no such login."),
    );
    pub const SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE: Key<bool> = KeyDef::new(
        "sasl.oauthbearer.allow.unverified.audience", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether sasl.oauthbearer.expected.audience may be unset, so that tokens of any audience are accepted."),
    );
    pub const SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER: Key<bool> = KeyDef::new(
        "sasl.oauthbearer.allow.unverified.issuer", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether sasl.oauthbearer.expected.issuer may be unset, so that tokens of any issuer are accepted."),
    );
    pub const SASL_OAUTHBEARER_ASSERTION_ALGORITHM: Key<String> =
        KeyDef::new("sasl.oauthbearer.assertion.algorithm", Text, Some("RS256"), ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_CLAIM_AUD: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.claim.aud", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_CLAIM_EXP_SECONDS: Key<i32> =
        KeyDef::new("sasl.oauthbearer.assertion.claim.exp.seconds", Int, Some("300"), ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_CLAIM_ISS: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.claim.iss", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_CLAIM_JTI_INCLUDE: Key<bool> =
        KeyDef::new("sasl.oauthbearer.assertion.claim.jti.include", Boolean, Some("false"), ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_CLAIM_NBF_SECONDS: Key<i32> =
        KeyDef::new("sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Some("60"), ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_CLAIM_SUB: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.claim.sub", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_FILE: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.file", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_PRIVATE_KEY_FILE: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.private.key.file", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_ASSERTION_PRIVATE_KEY_PASSPHRASE: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.private.key.passphrase", Password, None, ReadOnly, Any, OAUTH_CLIENT).sensitive();
    pub const SASL_OAUTHBEARER_ASSERTION_TEMPLATE_FILE: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.assertion.template.file", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_CLIENT_CREDENTIALS_CLIENT_ID: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.client.credentials.client.id", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_CLIENT_CREDENTIALS_CLIENT_SECRET: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.client.credentials.client.secret", Password, None, ReadOnly, Any, OAUTH_CLIENT).sensitive();
    pub const SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: Key<u64> = KeyDef::new(
        "sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), ReadOnly, Any,
        Honoured("How long after its expiry, and before its not-before time, a token is accepted for a login."),
    );
    pub const SASL_OAUTHBEARER_EXPECTED_AUDIENCE: Key<Vec<String>> = KeyDef::new(
        "sasl.oauthbearer.expected.audience", List, Some(""), ReadOnly, Any,
        Honoured("A token's claim aud must contain one of these. Required with OAUTHBEARER, unless sasl.oauthbearer.allow.unverified.audience is true."),
    );
    pub const SASL_OAUTHBEARER_EXPECTED_ISSUER: Key<Option<String>> = KeyDef::new(
        "sasl.oauthbearer.expected.issuer", Text, None, ReadOnly, Any,
        Honoured("A token's claim iss must be exactly this. Required with OAUTHBEARER, unless sasl.oauthbearer.allow.unverified.issuer is true."),
    );
    pub const SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: Key<Duration> = KeyDef::new(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), ReadOnly, Any,
        Honoured("Interval at which the keys for tokens are fetched again, at least 100. A token with an unknown key id has them fetched sooner."),
    );
    pub const SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS: Key<Duration> = KeyDef::new(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Some("10000"), ReadOnly, Any,
        Honoured("Longest pause between failed attempts to fetch the keys for tokens."),
    );
    pub const SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS: Key<Duration> = KeyDef::new(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Some("100"), ReadOnly, Any,
        Honoured("Pause after a failed attempt to fetch the keys for tokens, at least 100. It doubles with each further one."),
    );
    pub const SASL_OAUTHBEARER_JWKS_ENDPOINT_URL: Key<Option<String>> = KeyDef::new(
        "sasl.oauthbearer.jwks.endpoint.url", Text, None, ReadOnly, Any,
        Honoured("Where the identity provider's public keys are, as a JSON Web Key Set: an https:, http: or file: URL. A file that cannot be read stops the start. Required with OAUTHBEARER. Like the other keys for tokens, it can have the prefix listener.name.NAME. or listener.name.NAME.oauthbearer."),
    );
    pub const SASL_OAUTHBEARER_JWT_RETRIEVER_CLASS: Key<String> = KeyDef::new(
        "sasl.oauthbearer.jwt.retriever.class", Class, Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), ReadOnly, Any,
        OAUTH_CLIENT,
    );
    pub const SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS: Key<String> = KeyDef::new(
        "sasl.oauthbearer.jwt.validator.class", Class, Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), ReadOnly, Any,
        BUILT_IN_VALIDATOR,
    );
    pub const SASL_OAUTHBEARER_SCOPE: Key<Option<String>> = KeyDef::new("sasl.oauthbearer.scope", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_OAUTHBEARER_SCOPE_CLAIM_NAME: Key<String> =
        KeyDef::new("sasl.oauthbearer.scope.claim.name", Text, Some("scope"), ReadOnly, Any, NO_SCOPES);
    pub const SASL_OAUTHBEARER_SUB_CLAIM_NAME: Key<String> = KeyDef::new(
        "sasl.oauthbearer.sub.claim.name", Text, Some("sub"), ReadOnly, Any,
        Honoured("The claim of a token that has the user's name."),
    );
    pub const SASL_OAUTHBEARER_TOKEN_ENDPOINT_URL: Key<Option<String>> =
        KeyDef::new("sasl.oauthbearer.token.endpoint.url", Text, None, ReadOnly, Any, OAUTH_CLIENT);
    pub const SASL_SERVER_CALLBACK_HANDLER_CLASS: Key<Option<String>> =
        KeyDef::new("sasl.server.callback.handler.class", Class, None, ReadOnly, Any, BUILT_IN_VALIDATOR);
    pub const SASL_SERVER_MAX_RECEIVE_SIZE: Key<usize> = KeyDef::new(
        "sasl.server.max.receive.size", Int, Some("524288"), ReadOnly, AtLeast(1),
        Honoured("Maximum size in bytes of a request from a client that has not logged in yet."),
    );
    pub const SECURITY_INTER_BROKER_PROTOCOL: Key<String> = KeyDef::new(
        "security.inter.broker.protocol", Text, Some("PLAINTEXT"), ReadOnly, Any,
        Honoured("If inter.broker.listener.name is unset, brokers connect to each other on the first listener with this protocol."),
    );
    pub const SECURITY_PROVIDERS: Key<Option<String>> = KeyDef::new("security.providers", Text, None, ReadOnly, Any, JAVA);
    pub const SSL_ALLOW_DN_CHANGES: Key<bool> =
        KeyDef::new("ssl.allow.dn.changes", Boolean, Some("false"), ReadOnly, Any, NEW_CERTIFICATES);
    pub const SSL_ALLOW_SAN_CHANGES: Key<bool> =
        KeyDef::new("ssl.allow.san.changes", Boolean, Some("false"), ReadOnly, Any, NEW_CERTIFICATES);
    pub const SSL_CIPHER_SUITES: Key<Vec<String>> = KeyDef::new(
        "ssl.cipher.suites", List, Some(""), Listener, Any,
        Honoured("Enabled TLS cipher suites, by their IANA names. Empty: all that Ottla supports. Others are left out with a warning, if one is left."),
    );
    pub const SSL_CLIENT_AUTH: Key<String> = KeyDef::new(
        "ssl.client.auth", Text, Some("none"), Listener, OneOf(&["required", "requested", "none"]),
        Honoured("Whether clients have to present a certificate: required, requested (optional) or none. Listeners with the protocol SASL_SSL only request certificates if the key is set for that single listener. Controller listeners with the protocol SSL always require them. For the inter-broker listener, this key and the choice of the trust store are read at the start only."),
    );
    pub const SSL_ENABLED_PROTOCOLS: Key<Vec<String>> = KeyDef::new(
        "ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), Listener, Any,
        Honoured("Enabled TLS versions: TLSv1.2, TLSv1.3. Older ones are left out with a warning, if one is left."),
    );
    pub const SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: Key<String> = KeyDef::new(
        "ssl.endpoint.identification.algorithm", Text, Some("https"), Listener, Any,
        Honoured("Whether this node checks that another node's certificate is valid for the host to which it connects. https: yes. Empty: no. At run time, the check can only be turned on, and only for the inter-broker listener."),
    );
    pub const SSL_ENGINE_FACTORY_CLASS: Key<Option<String>> = KeyDef::new("ssl.engine.factory.class", Class, None, PerBroker, Any, JAVA);
    pub const SSL_KEY_PASSWORD: Key<Option<String>> = KeyDef::new(
        "ssl.key.password", Password, None, Listener, Any,
        Honoured("Password of the private key, if it is encrypted. In a JKS file it is ssl.keystore.password by default."),
    ).sensitive();
    pub const SSL_KEYMANAGER_ALGORITHM: Key<String> = KeyDef::new("ssl.keymanager.algorithm", Text, Some("SunX509"), PerBroker, Any, JAVA);
    pub const SSL_KEYSTORE_CERTIFICATE_CHAIN: Key<Option<String>> = KeyDef::new(
        "ssl.keystore.certificate.chain", Password, None, Listener, Any,
        Honoured("The certificate chain of ssl.keystore.key in PEM, beginning with the node's own certificate."),
    ).sensitive();
    pub const SSL_KEYSTORE_KEY: Key<Option<String>> = KeyDef::new(
        "ssl.keystore.key", Password, None, Listener, Any,
        Honoured("The private key in PEM, as an alternative to the file in ssl.keystore.location."),
    ).sensitive();
    pub const SSL_KEYSTORE_LOCATION: Key<Option<String>> = KeyDef::new(
        "ssl.keystore.location", Text, None, Listener, Any,
        Honoured("File with the private key and its certificate chain, or a directory with these as tls.key and tls.crt. It is read again when it changes."),
    );
    pub const SSL_KEYSTORE_PASSWORD: Key<Option<String>> = KeyDef::new(
        "ssl.keystore.password", Password, None, Listener, Any,
        Honoured("Password of the file in ssl.keystore.location, if it is a PKCS12 or JKS file."),
    ).sensitive();
    pub const SSL_KEYSTORE_TYPE: Key<String> = KeyDef::new(
        "ssl.keystore.type", Text, Some("JKS"), Listener, Any,
        Honoured("Format of the key store: PEM, PKCS12 or JKS. With JKS, which is Java's default, the file may have any of these formats. A JKS file is recognized with every value."),
    );
    pub const SSL_PRINCIPAL_MAPPING_RULES: Key<String> = KeyDef::new(
        "ssl.principal.mapping.rules", Text, Some("DEFAULT"), ReadOnly, Any,
        Honoured("Rules that derive the user from the name in a client's certificate: RULE:pattern/replacement/[LU] or DEFAULT, separated by commas. Patterns are Java's regular expressions."),
    );
    pub const SSL_PROTOCOL: Key<String> = KeyDef::new("ssl.protocol", Text, Some("TLSv1.3"), PerBroker, Any, BY_VERSIONS);
    pub const SSL_PROVIDER: Key<Option<String>> = KeyDef::new("ssl.provider", Text, None, PerBroker, Any, JAVA);
    pub const SSL_SECURE_RANDOM_IMPLEMENTATION: Key<Option<String>> =
        KeyDef::new("ssl.secure.random.implementation", Text, None, PerBroker, Any, JAVA);
    pub const SSL_TRUSTMANAGER_ALGORITHM: Key<String> =
        KeyDef::new("ssl.trustmanager.algorithm", Text, Some("PKIX"), PerBroker, Any, JAVA);
    pub const SSL_TRUSTSTORE_CERTIFICATES: Key<Option<String>> = KeyDef::new(
        "ssl.truststore.certificates", Password, None, Listener, Any,
        Honoured("Certificates of the trusted authorities in PEM, as an alternative to the file in ssl.truststore.location."),
    ).sensitive();
    pub const SSL_TRUSTSTORE_LOCATION: Key<Option<String>> = KeyDef::new(
        "ssl.truststore.location", Text, None, Listener, Any,
        Honoured("File with the certificates of the trusted authorities, or of single clients and nodes. It may be the key store. It is read again when it changes."),
    );
    pub const SSL_TRUSTSTORE_PASSWORD: Key<Option<String>> = KeyDef::new(
        "ssl.truststore.password", Password, None, Listener, Any,
        Honoured("Password of the file in ssl.truststore.location, if it is a PKCS12 file. A JKS file needs none; if one is set, it must be right."),
    ).sensitive();
    pub const SSL_TRUSTSTORE_TYPE: Key<String> = KeyDef::new(
        "ssl.truststore.type", Text, Some("JKS"), Listener, Any,
        Honoured("Format of the trust store, with the same values as ssl.keystore.type."),
    );
    pub const SUPER_USERS: Key<String> = KeyDef::new(
        "super.users", Text, Some(""), ReadOnly, Any,
        Honoured("Users who may do everything, separated by semicolons: User:admin;User:broker. The users as whom brokers log in belong here. Without authorizer.class.name, the only additional right of these users is to replicate on any listener. On controller listeners with a protocol other than PLAINTEXT they may send administrative requests, but not act as nodes."),
    );
}
