# Extends compose.yaml by TLS, logins and access control: `make cluster-up SECURE=1` creates the certificates and starts
# the cluster. Clients use the addresses of compose.yaml, log in with SCRAM-SHA-512, at first as `admin`, and trust
# deploy/certificates/ca.pem. OTTLA_ADMIN_PASSWORD must be set; it takes effect when the cluster starts for the first
# time.
#
#   listener  port                 for                                  authentication
#   HOST      19092, 29092, 39092  clients on this host                 password
#   DOCKER    9092                 clients in the containers' network   password
#   INTERNAL  9094                 the other brokers                    certificate
x-environment:
  node: &node
    # All nodes have certificates with the name CN=ottla-node, by which they recognize each other.
    KAFKA_SSL_KEYSTORE_LOCATION: /certificates/node.pem
    KAFKA_SSL_TRUSTSTORE_LOCATION: /certificates/ca.pem
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SSL,HOST:SASL_SSL,DOCKER:SASL_SSL,CONTROLLER:SSL
  broker: &broker
    KAFKA_LISTENER_NAME_INTERNAL_SSL_CLIENT_AUTH: required
    KAFKA_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512,PLAIN
    KAFKA_LISTENER_NAME_DOCKER_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512
    # The login of monitoring-secure.yaml, which may only read the metrics. scripts/certificates generates its password.
    KAFKA_OTTLA_HTTP_LISTENER: https://0.0.0.0:9095
    KAFKA_OTTLA_METRICS_PRINCIPALS: User:prometheus
    KAFKA_LISTENER_NAME_HOST_PLAIN_SASL_JAAS_CONFIG: >-
      org.apache.kafka.common.security.plain.PlainLoginModule required
      user_prometheus="$${dir:/certificates:prometheus-password}";
    KAFKA_CONFIG_PROVIDERS: dir
    KAFKA_CONFIG_PROVIDERS_DIR_CLASS: org.apache.kafka.common.config.provider.DirectoryConfigProvider
    # Connections with an old password end within an hour.
    KAFKA_CONNECTIONS_MAX_REAUTH_MS: "3600000"
    KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
    KAFKA_SUPER_USERS: User:CN=ottla-node;User:admin
    # For `ottla audit`.
    KAFKA_OTTLA_AUDIT_TOPIC_ENABLE: "true"
    KAFKA_OTTLA_FIRST_USERS: SCRAM-SHA-512=[name=admin,password=${OTTLA_ADMIN_PASSWORD:?set it to the password of admin}]

# Each node mounts a directory, since a file that is mounted by itself does not change when another one replaces it.
services:
  coordinator-1:
    environment: *node
    volumes: ["./certificates/coordinator-1:/certificates:ro"]
  coordinator-2:
    environment: *node
    volumes: ["./certificates/coordinator-2:/certificates:ro"]
  coordinator-3:
    environment: *node
    volumes: ["./certificates/coordinator-3:/certificates:ro"]
  broker-1:
    environment:
      <<: [*node, *broker]
      KAFKA_LISTENERS: HOST://0.0.0.0:19092,DOCKER://0.0.0.0:9092,INTERNAL://0.0.0.0:9094
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:${OTTLA_PORT_1:-19092},DOCKER://broker-1:9092,INTERNAL://broker-1:9094
    volumes: ["./certificates/broker-1:/certificates:ro"]
  broker-2:
    environment:
      <<: [*node, *broker]
      KAFKA_LISTENERS: HOST://0.0.0.0:29092,DOCKER://0.0.0.0:9092,INTERNAL://0.0.0.0:9094
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:${OTTLA_PORT_2:-29092},DOCKER://broker-2:9092,INTERNAL://broker-2:9094
    volumes: ["./certificates/broker-2:/certificates:ro"]
  broker-3:
    environment:
      <<: [*node, *broker]
      KAFKA_LISTENERS: HOST://0.0.0.0:39092,DOCKER://0.0.0.0:9092,INTERNAL://0.0.0.0:9094
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:${OTTLA_PORT_3:-39092},DOCKER://broker-3:9092,INTERNAL://broker-3:9094
    volumes: ["./certificates/broker-3:/certificates:ro"]
