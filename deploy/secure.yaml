# Extends compose.yaml by TLS, logins and access control: `make cluster-up SECURE=1` creates the certificates and starts
# the cluster. Clients on this host log in at 127.0.0.1:19092, 29092 and 39092 with SCRAM-SHA-512 as `admin`, and trust
# deploy/certificates/ca.pem. OTTLA_ADMIN_PASSWORD must be set; it takes effect when the cluster starts for the first
# time.
x-environment:
  node: &node
    # All nodes have certificates with the name CN=ottla-node, by which they recognize each other.
    KAFKA_SSL_KEYSTORE_LOCATION: /certificates/node.pem
    KAFKA_SSL_TRUSTSTORE_LOCATION: /certificates/ca.pem
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SSL,HOST:SASL_SSL,CONTROLLER:SSL
    # /metrics contains names of topics and groups, and requires no login. So only the container itself can reach it,
    # for its health check. monitoring.yaml needs OTTLA_HTTP_LISTENER=0.0.0.0:9095, which opens it to the containers'
    # network.
    KAFKA_OTTLA_HTTP_LISTENER: ${OTTLA_HTTP_LISTENER:-127.0.0.1:9095}
  broker: &broker
    KAFKA_LISTENER_NAME_INTERNAL_SSL_CLIENT_AUTH: required
    KAFKA_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512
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
    environment: { <<: [*node, *broker] }
    volumes: ["./certificates/broker-1:/certificates:ro"]
  broker-2:
    environment: { <<: [*node, *broker] }
    volumes: ["./certificates/broker-2:/certificates:ro"]
  broker-3:
    environment: { <<: [*node, *broker] }
    volumes: ["./certificates/broker-3:/certificates:ro"]
