//! Keys of a broker about its network, threads, and whatever else.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::Check::{Any, AtLeast, HostCounts, OneOf};
use super::super::Scope::{AllBrokers, ClusterOrListener, ClusterWide, PerBroker, ReadOnly};
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, Class, Int, List, Long, Password, Text};
use super::reasons::{JAVA, METRICS, NO_PURGATORY, NO_QUEUE, NO_THREADS};
use crate::config::{Durability, Key, KeyDef};

keys! {
    pub const ADVERTISED_LISTENERS: Key<Vec<String>> = KeyDef::new(
        "advertised.listeners", List, None, PerBroker, Any,
        Honoured("The addresses that clients use to connect to this broker, as NAME://host:port. If unset, those of listeners."),
    );
    pub const ALTER_CONFIG_POLICY_CLASS_NAME: Key<Option<String>> =
        KeyDef::new("alter.config.policy.class.name", Class, None, ReadOnly, Any, JAVA);
    pub const BACKGROUND_THREADS: Key<i32> = KeyDef::new("background.threads", Int, Some("10"), ClusterWide, AtLeast(1), NO_THREADS);
    pub const CONFIG_PROVIDERS: Key<Vec<String>> = KeyDef::new(
        "config.providers", List, Some(""), ClusterWide, Any,
        Honoured("Names of the providers that replace placeholders such as ${file:PATH:KEY} in settings at the start. Each needs config.providers.NAME.class, which is FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider in org.apache.kafka.common.config.provider. A value that is set at run time has no effect."),
    ).read_at_start();
    pub const CONNECTIONS_MAX_IDLE_MS: Key<i64> = KeyDef::new(
        "connections.max.idle.ms", Long, Some("600000"), ReadOnly, Any,
        Honoured("A connection on which nothing has been sent or received for this long is closed, unless a response is pending. -1: no limit."),
    );
    pub const CORDONED_LOG_DIRS: Key<Vec<String>> = KeyDef::new(
        "cordoned.log.dirs", List, Some(""), PerBroker, Any,
        Honoured("Log directories that get no new partitions: entries of log.dirs, or * for all. If all are cordoned, the broker gets no new replicas, and leads only partitions that no other replica can lead."),
    );
    pub const CREATE_TOPIC_POLICY_CLASS_NAME: Key<Option<String>> =
        KeyDef::new("create.topic.policy.class.name", Class, None, ReadOnly, Any, JAVA);
    pub const DELETE_RECORDS_PURGATORY_PURGE_INTERVAL_REQUESTS: Key<i32> =
        KeyDef::new("delete.records.purgatory.purge.interval.requests", Int, Some("1"), ReadOnly, Any, NO_PURGATORY);
    pub const FETCH_MAX_BYTES: Key<u32> = KeyDef::new(
        "fetch.max.bytes", Int, Some("57671680"), ReadOnly, AtLeast(1024),
        Honoured("Maximum size in bytes of the response to a Fetch request. A single batch may be larger."),
    );
    pub const FETCH_PURGATORY_PURGE_INTERVAL_REQUESTS: Key<i32> =
        KeyDef::new("fetch.purgatory.purge.interval.requests", Int, Some("1000"), ReadOnly, Any, NO_PURGATORY);
    pub const KAFKA_METRICS_POLLING_INTERVAL_SECS: Key<i32> =
        KeyDef::new("kafka.metrics.polling.interval.secs", Int, Some("10"), ReadOnly, Any, METRICS);
    pub const KAFKA_METRICS_REPORTERS: Key<Vec<String>> = KeyDef::new("kafka.metrics.reporters", List, Some(""), ReadOnly, Any, METRICS);
    pub const LISTENER_SECURITY_PROTOCOL_MAP: Key<Vec<String>> = KeyDef::new(
        "listener.security.protocol.map", Text, Some("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), PerBroker, Any,
        Honoured("The security protocol of each listener, as NAME:PROTOCOL. Protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL. A controller listener without an entry is PLAINTEXT; a broker whose clients have to authenticate does not start without that entry."),
    );
    pub const LISTENERS: Key<Vec<String>> = KeyDef::new(
        "listeners", List, Some("PLAINTEXT://127.0.0.1:9092"), PerBroker, Any,
        Honoured("The addresses on which the broker listens, as NAME://host:port. The listeners on which other nodes reach it cannot be changed at run time. But a broker that is alone and has no controller listener can get one at run time, so that others can join it."),
    ).differs_from_kafka(Some("PLAINTEXT://:9092"));
    pub const MAX_CONNECTION_CREATION_RATE: Key<usize> = KeyDef::new(
        "max.connection.creation.rate", Int, Some("2147483647"), ClusterOrListener, AtLeast(0),
        Honoured("Maximum number of new connections per second. Further ones wait."),
    );
    pub const MAX_CONNECTIONS: Key<usize> = KeyDef::new(
        "max.connections", Int, Some("2147483647"), ClusterOrListener, AtLeast(0),
        Honoured("Maximum number of open connections. Further ones are closed. But if one client has more than half of all connections, one of its connections is closed instead, to make room for others. However high this limit is, connections take at most half of the files that the process may open (ulimit -Hn). If the configuration file has another listener for clients (controller listeners do not count), the inter-broker listener only has its own limit (listener.name.NAME.max.connections)."),
    );
    pub const MAX_CONNECTIONS_PER_IP: Key<usize> = KeyDef::new(
        "max.connections.per.ip", Int, Some("2147483647"), ClusterWide, AtLeast(0),
        Honoured("Maximum number of open connections from one address. Further ones are closed."),
    );
    pub const MAX_CONNECTIONS_PER_IP_OVERRIDES: Key<BTreeMap<String, usize>> = KeyDef::new(
        "max.connections.per.ip.overrides", Text, Some(""), ClusterWide, HostCounts,
        Honoured("Values of max.connections.per.ip for single addresses or host names, as a list of host:count."),
    );
    pub const MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: Key<usize> = KeyDef::new(
        "max.incremental.fetch.session.cache.slots", Int, Some("1000"), ReadOnly, AtLeast(0),
        Honoured("Maximum number of incremental fetch sessions of consumers. Further consumers are served without a session."),
    );
    pub const MAX_REQUEST_PARTITION_SIZE_LIMIT: Key<usize> = KeyDef::new(
        "max.request.partition.size.limit", Int, Some("2000"), ReadOnly, AtLeast(1),
        Honoured("Maximum number of partitions in the response to a DescribeTopicPartitions request."),
    );
    pub const METRIC_REPORTERS: Key<Vec<String>> =
        KeyDef::new("metric.reporters", List, Some("org.apache.kafka.common.metrics.JmxReporter"), ClusterWide, Any, METRICS);
    pub const METRICS_NUM_SAMPLES: Key<i32> = KeyDef::new("metrics.num.samples", Int, Some("2"), ReadOnly, Any, METRICS);
    pub const METRICS_RECORDING_LEVEL: Key<String> = KeyDef::new("metrics.recording.level", Text, Some("INFO"), ReadOnly, Any, METRICS);
    pub const METRICS_SAMPLE_WINDOW_MS: Key<i64> = KeyDef::new("metrics.sample.window.ms", Long, Some("30000"), ReadOnly, Any, METRICS);
    pub const NODE_ID: Key<i32> = KeyDef::new(
        "node.id", Int, Some("1"), ReadOnly, AtLeast(0),
        Honoured("The id of this node, which no other broker or coordinator of the cluster may have."),
    ).differs_from_kafka(None);
    pub const NUM_IO_THREADS: Key<i32> = KeyDef::new("num.io.threads", Int, Some("8"), ClusterWide, AtLeast(1), NO_THREADS);
    pub const NUM_NETWORK_THREADS: Key<i32> =
        KeyDef::new("num.network.threads", Int, Some("3"), ClusterOrListener, AtLeast(1), NO_THREADS);
    pub const OTTLA_AUDIT_TOPIC_ENABLE: Key<bool> = KeyDef::new(
        "ottla.audit.topic.enable", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether audit events are also written to the topic __ottla_audit, which ottla audit and the console read. Set it on all brokers."),
    );
    pub const OTTLA_CLUSTER_CREATE_ENABLE: Key<bool> = KeyDef::new(
        "ottla.cluster.create.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether a coordinator whose data directories are empty may create a new cluster, alone or with others. Set it to false after the first start if the volumes may be unmounted: the node then only joins a running cluster, and without other coordinators it refuses to start."),
    );
    pub const OTTLA_CLUSTER_ID: Key<Option<String>> = KeyDef::new(
        "ottla.cluster.id", Text, None, ReadOnly, Any,
        Honoured("The id that a new cluster gets; if unset, a random one. A cluster keeps its id. A new broker does not join a cluster with another one."),
    );
    pub const OTTLA_CONNECTION_CREATION_RATE_PER_IP_MAX: Key<usize> = KeyDef::new(
        "ottla.connection.creation.rate.per.ip.max", Int, Some("2147483647"), ClusterWide, AtLeast(0),
        Honoured("Maximum number of new connections per second from one address. Further ones are closed. If the configuration file has another listener for clients (controller listeners do not count), the inter-broker listener is exempt."),
    );
    pub const OTTLA_CONSOLE_ENABLE: Key<bool> = KeyDef::new(
        "ottla.console.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether the broker may serve the web console under /console of its HTTP listener. See ottla.console.listener for when it does."),
    );
    pub const OTTLA_CONSOLE_HOSTS: Key<Vec<String>> = KeyDef::new(
        "ottla.console.hosts", List, Some(""), ReadOnly, Any,
        Honoured("Host names under which browsers may reach the console, besides localhost and IP addresses. Others are refused, which prevents DNS rebinding."),
    );
    pub const OTTLA_CONSOLE_HTTP_LISTENER: Key<String> = KeyDef::new(
        "ottla.console.http.listener", Text, Some(""), ReadOnly, Any,
        Honoured("Address (host:port, or https://host:port for TLS) of a separate port for the console. If it is set, ottla.http.listener does not serve the console."),
    );
    pub const OTTLA_CONSOLE_LISTENER: Key<Option<String>> = KeyDef::new(
        "ottla.console.listener", Text, None, ReadOnly, Any,
        Honoured("Name of the listener for clients through which the console works, with each visitor's own login. Rules by host see the broker's address. If unset, the console is on only if the HTTP listener and all listeners for clients are on loopback, without TLS, logins and authorizer."),
    );
    pub const OTTLA_CONSOLE_OIDC_AUDIENCE: Key<Option<String>> = KeyDef::new(
        "ottla.console.oidc.audience", Text, None, ReadOnly, Any,
        Honoured("Audience that the console requests for access tokens. It is sent as the parameter audience, and also as resource (RFC 8707) if it is a URI."),
    );
    pub const OTTLA_CONSOLE_OIDC_CLIENT_ID: Key<Option<String>> = KeyDef::new(
        "ottla.console.oidc.client.id", Text, None, ReadOnly, Any,
        Honoured("Client id of the console at the OpenID provider."),
    );
    pub const OTTLA_CONSOLE_OIDC_CLIENT_SECRET: Key<Option<String>> = KeyDef::new(
        "ottla.console.oidc.client.secret", Password, None, ReadOnly, Any,
        Honoured("Client secret of the console at the OpenID provider. If unset, the console is a public client."),
    ).sensitive();
    pub const OTTLA_CONSOLE_OIDC_ISSUER_URL: Key<Option<String>> = KeyDef::new(
        "ottla.console.oidc.issuer.url", Text, None, ReadOnly, Any,
        Honoured("Issuer URL of the OpenID provider at which visitors of the console sign in. It requires ottla.console.oidc.client.id, ottla.console.url, and an ottla.console.listener with OAUTHBEARER."),
    );
    pub const OTTLA_CONSOLE_OIDC_SCOPES: Key<Vec<String>> = KeyDef::new(
        "ottla.console.oidc.scopes", List, Some("openid,profile"), ReadOnly, Any,
        Honoured("Scopes that the console requests. It always requests openid. Many providers issue refresh tokens only with offline_access."),
    );
    pub const OTTLA_CONSOLE_OIDC_SSL_TRUSTSTORE_LOCATION: Key<Option<String>> = KeyDef::new(
        "ottla.console.oidc.ssl.truststore.location", Text, None, ReadOnly, Any,
        Honoured("PEM file with the certificate authorities that the console trusts for the OpenID provider. If unset, those that its listener trusts for sasl.oauthbearer.jwks.endpoint.url."),
    );
    pub const OTTLA_CONSOLE_READ_ONLY: Key<bool> = KeyDef::new(
        "ottla.console.read.only", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether the console refuses every change."),
    );
    pub const OTTLA_CONSOLE_SSL_TRUSTSTORE_LOCATION: Key<Option<String>> = KeyDef::new(
        "ottla.console.ssl.truststore.location", Text, None, ReadOnly, Any,
        Honoured("PEM file with the certificate authorities that the console trusts if its listener has TLS. If unset, those of the system."),
    );
    pub const OTTLA_CONSOLE_TRUSTED_PROXIES: Key<Vec<String>> = KeyDef::new(
        "ottla.console.trusted.proxies", List, Some(""), ReadOnly, Any,
        Honoured("Addresses or networks (172.17.0.1, 10.0.0.0/24) of proxies, or from which a container's published port is forwarded. The console takes passwords through them if they send X-Forwarded-Proto: https, or if the browser has opened localhost. It also accepts a visitor's access token from them, in X-Forwarded-Access-Token or Authorization."),
    );
    pub const OTTLA_CONSOLE_URL: Key<Option<String>> = KeyDef::new(
        "ottla.console.url", Text, None, ReadOnly, Any,
        Honoured("URL at which browsers open the console, such as https://tools.example.com/kafka/. Its host does not have to be in ottla.console.hosts. The redirect URI for sign-on is this URL followed by auth/callback."),
    );
    pub const OTTLA_CREATE_TOPICS: Key<Option<String>> = KeyDef::new(
        "ottla.create.topics", Text, None, ReadOnly, Any,
        Honoured("Topics that a broker creates at each start if they are missing: NAME:PARTITIONS:REPLICAS or NAME:PARTITIONS:REPLICAS:CLEANUP_POLICY, several separated by semicolons. A fifth field has settings, separated by spaces: orders:6:3::retention.ms=86400000 segment.ms=3600000. A topic with more replicas than there are brokers is created when enough have joined. Unless it is a single node, the broker first waits a few seconds for other brokers that are starting."),
    );
    pub const OTTLA_DURABILITY: Key<Durability> = KeyDef::new(
        "ottla.durability", Text, Some("durable"), AllBrokers, OneOf(&["durable", "replicated"]),
        Honoured("Default of the topic key of the same name."),
    );
    pub const OTTLA_FAULTS_ENABLE: Key<bool> = KeyDef::new(
        "ottla.faults.enable", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether the broker takes faults on demand (ottla fault), which make requests fail on purpose. Only for tests. All brokers of a cluster need it."),
    );
    pub const OTTLA_FIRST_USERS: Key<Option<String>> = KeyDef::new(
        "ottla.first.users", Password, None, ReadOnly, Any,
        Honoured("Users with SCRAM passwords that a broker creates at its start if the cluster has never had any: SCRAM-SHA-512=[name=admin,password=SECRET], several separated by semicolons."),
    ).sensitive();
    pub const OTTLA_GROUPS_BYTES_MAX: Key<usize> = KeyDef::new(
        "ottla.groups.bytes.max", Long, Some("1073741824"), ReadOnly, AtLeast(0),
        Honoured("Maximum memory in bytes that a broker uses for consumer groups: metadata and assignments of their members, committed offsets, and the history of their rebalances. The stored state of share groups has a separate budget of at least the same size. Near the limit, groups that have been idle for `offsets.retention.minutes` are evicted, the oldest first. If there are none, requests that need more get the error COORDINATOR_NOT_AVAILABLE, after which clients retry. If unset, it shrinks to fit the memory limit of the broker's cgroup."),
    );
    pub const OTTLA_HISTORY_BYTES_MAX: Key<usize> = KeyDef::new(
        "ottla.history.bytes.max", Long, Some("67108864"), ReadOnly, AtLeast(0),
        Honoured("Maximum memory in bytes that a broker uses for the last hour of its partitions, groups and clients, which `ottla top`, `ottla group why` and the console show. A partition that is written and read all the time takes about 2.5 KiB. Beyond the limit, the least active ones are forgotten. 0 turns off the history and the metrics of traffic by topic. If unset, it shrinks to fit the memory limit of the broker's cgroup."),
    );
    pub const OTTLA_HTTP_LISTENER: Key<String> = KeyDef::new(
        "ottla.http.listener", Text, Some("127.0.0.1:9095"), ReadOnly, Any,
        Honoured("Address (host:port) of the HTTP listener with /healthz, /readyz, /in-sync and /metrics. With https://host:port, clients on other machines must use TLS. Empty: no HTTP listener. If unset, it moves to port 9195 when one of listeners has 9095."),
    );
    pub const OTTLA_HTTP_SSL_KEYSTORE_LOCATION: Key<Option<String>> = KeyDef::new(
        "ottla.http.ssl.keystore.location", Text, None, ReadOnly, Any,
        Honoured("Private key and certificates for ottla.http.listener and ottla.console.http.listener if they use https: a PEM, PKCS12 or JKS file, or a directory with tls.key and tls.crt. It is reloaded when it changes. If unset, the key store in ssl.keystore.* is used."),
    );
    pub const OTTLA_HTTP_SSL_KEYSTORE_PASSWORD: Key<Option<String>> = KeyDef::new(
        "ottla.http.ssl.keystore.password", Password, None, ReadOnly, Any,
        Honoured("Password of the file in ottla.http.ssl.keystore.location."),
    ).sensitive();
    pub const OTTLA_LOG_FORMAT: Key<String> = KeyDef::new(
        "ottla.log.format", Text, Some("human"), ReadOnly, OneOf(&["human", "json"]),
        Honoured("Format of the process's log. human: text for people. json: one JSON object per line."),
    );
    pub const OTTLA_PARTITIONS_MAX: Key<usize> = KeyDef::new(
        "ottla.partitions.max", Int, Some("200000"), ReadOnly, AtLeast(0),
        Honoured("Maximum number of partitions in the cluster, so that clients who may create topics cannot exhaust the memory of all nodes. A user (without logins: an address) gets no further partitions if its topics would have more than eight times as many as would be left. The brokers' internal topics are exempt. Coordinators enforce it. Give brokers the same value: they warn when it is nearly reached."),
    );
    pub const OTTLA_REGISTRY_BYTES_MAX: Key<usize> = KeyDef::new(
        "ottla.registry.bytes.max", Long, Some("268435456"), ReadOnly, AtLeast(0),
        Honoured("Maximum size in bytes of all schemas in the schema registry. Beyond it, new ones are refused. If unset, it shrinks to fit the memory limit of the broker's cgroup."),
    );
    pub const OTTLA_REGISTRY_HOSTS: Key<Vec<String>> = KeyDef::new(
        "ottla.registry.hosts", List, Some(""), ReadOnly, Any,
        Honoured("Host names, besides localhost and IP addresses, under which browsers may use a schema registry that listens on loopback without authentication. Other programs may use any name."),
    );
    pub const OTTLA_REGISTRY_LISTENER: Key<Option<String>> = KeyDef::new(
        "ottla.registry.listener", Text, None, ReadOnly, Any,
        Honoured("Address (host:port) at which the broker serves the schema registry's REST API. If unset, there is none."),
    );
    pub const OTTLA_REGISTRY_LISTENER_REQUIRED: Key<bool> = KeyDef::new(
        "ottla.registry.listener.required", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether the broker refuses to start if the address in ottla.registry.listener is in use. Otherwise that is a warning."),
    );
    pub const OTTLA_REGISTRY_SECURITY_LISTENER: Key<Option<String>> = KeyDef::new(
        "ottla.registry.security.listener", Text, None, ReadOnly, Any,
        Honoured("Name of the listener for clients whose TLS and logins the schema registry has. If unset, the first one that identifies clients, preferably not that between brokers; without any, the first one. With an authorizer, a login or certificate is always needed."),
    );
    pub const OTTLA_REGISTRY_SUBJECTS_MAX: Key<usize> = KeyDef::new(
        "ottla.registry.subjects.max", Int, Some("50000"), ReadOnly, AtLeast(0),
        Honoured("Maximum number of subjects in the schema registry."),
    );
    pub const OTTLA_REGISTRY_VERSIONS_MAX: Key<usize> = KeyDef::new(
        "ottla.registry.versions.max", Int, Some("100000"), ReadOnly, AtLeast(0),
        Honoured("Maximum number of versions of all subjects in the schema registry, including soft-deleted ones."),
    );
    pub const OTTLA_SCRUB_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "ottla.scrub.interval.ms", Long, Some("604800000"), ReadOnly, AtLeast(0),
        Honoured("Time in which a broker reads all its records once, at an even pace, to find records that the disk has corrupted while another replica still has them. 0: never."),
    );
    pub const OTTLA_TRANSACTIONS_BYTES_MAX: Key<usize> = KeyDef::new(
        "ottla.transactions.bytes.max", Long, Some("536870912"), ReadOnly, AtLeast(0),
        Honoured("Maximum memory in bytes that a broker uses for the transactional ids that it coordinates, and for the partitions of their open transactions. A quarter is for open transactions. The rest is for ids, of which the default keeps more than a million; beyond that, those of the client that has most expire early if they were not used for an hour. Requests that need more get the error COORDINATOR_NOT_AVAILABLE, after which clients retry. If unset, it shrinks to fit the memory limit of the broker's cgroup."),
    );
    pub const PRODUCER_PURGATORY_PURGE_INTERVAL_REQUESTS: Key<i32> =
        KeyDef::new("producer.purgatory.purge.interval.requests", Int, Some("1000"), ReadOnly, Any, NO_PURGATORY);
    pub const QUEUED_MAX_REQUEST_BYTES: Key<u64> = KeyDef::new(
        "queued.max.request.bytes", Long, Some("-1"), ReadOnly, Any,
        Honoured("Maximum memory in bytes for requests that have arrived, and for responses that clients have not read. While it is used up, no further requests are read. -1: 256 MiB, or socket.request.max.bytes if that is more. If the configuration file has another listener for clients (controller listeners do not count), the inter-broker listener has the same amount for itself. What one user (without logins: one address) takes beyond half of it does not count for others, so all together may take half as much again. The limits for fetch sessions and for the response to one request grow with it. If unset, it shrinks to fit the memory limit of the broker's cgroup."),
    );
    pub const QUEUED_MAX_REQUESTS: Key<i32> = KeyDef::new("queued.max.requests", Int, Some("500"), ReadOnly, AtLeast(1), NO_QUEUE);
    pub const REQUEST_TIMEOUT_MS: Key<i32> =
        KeyDef::new("request.timeout.ms", Int, Some("30000"), ReadOnly, Any, NotUsed("requests between nodes have their own time limits"));
    pub const SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS: Key<i64> = KeyDef::new(
        "socket.connection.setup.timeout.max.ms", Long, Some("30000"), ReadOnly, Any,
        NotUsed("connections between nodes have their own time limits"),
    );
    pub const SOCKET_CONNECTION_SETUP_TIMEOUT_MS: Key<i64> = KeyDef::new(
        "socket.connection.setup.timeout.ms", Long, Some("10000"), ReadOnly, Any,
        NotUsed("connections between nodes have their own time limits"),
    );
    pub const SOCKET_LISTEN_BACKLOG_SIZE: Key<u32> = KeyDef::new(
        "socket.listen.backlog.size", Int, Some("1024"), ReadOnly, AtLeast(1),
        Honoured("Maximum number of connections per listener that wait to be accepted (listen backlog). The operating system may have a lower limit. Further clients wait a second or more."),
    ).differs_from_kafka(Some("50"));
    pub const SOCKET_RECEIVE_BUFFER_BYTES: Key<i32> = KeyDef::new(
        "socket.receive.buffer.bytes", Int, Some("-1"), ReadOnly, Any,
        Honoured("Receive buffer of client connections in bytes (SO_RCVBUF). -1: the operating system adapts it."),
    ).differs_from_kafka(Some("102400"));
    pub const SOCKET_REQUEST_MAX_BYTES: Key<u32> = KeyDef::new(
        "socket.request.max.bytes", Int, Some("104857600"), ReadOnly, AtLeast(1),
        Honoured("Maximum size of a request in bytes. After a larger one, the connection is closed."),
    );
    pub const SOCKET_SEND_BUFFER_BYTES: Key<i32> = KeyDef::new(
        "socket.send.buffer.bytes", Int, Some("-1"), ReadOnly, Any,
        Honoured("Send buffer of client connections in bytes (SO_SNDBUF). -1: the operating system adapts it."),
    ).differs_from_kafka(Some("102400"));
    pub const TELEMETRY_MAX_BYTES: Key<i32> = KeyDef::new("telemetry.max.bytes", Int, Some("1048576"), ReadOnly, Any, METRICS);
}
