# Three coordinators and three brokers. Clients on this host use 127.0.0.1:19092, 29092 and 39092; containers in the
# network `ottla_default` use broker-1:9092, broker-2:9092 and broker-3:9092. `make cluster-up` starts it and waits
# until it serves. If those ports are taken, set OTTLA_PORT_1 to OTTLA_PORT_3. Each broker has the schema registry
# on its port 8081, and on this host at the ports in OTTLA_REGISTRY_PORT_1 to OTTLA_REGISTRY_PORT_3, or else free ones.
# Broker N is in the rack zone-N, and a shared volume serves as the bucket for topics with ottla.relay.enable=true.
x-environment:
  quorum: &quorum
    KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
    KAFKA_CONTROLLER_QUORUM_VOTERS: 101@coordinator-1:9093,102@coordinator-2:9093,103@coordinator-3:9093
    KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
    KAFKA_MIN_INSYNC_REPLICAS: "2"
  broker: &broker
    KAFKA_PROCESS_ROLES: broker
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
    KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
    KAFKA_OTTLA_REGISTRY_LISTENER: 0.0.0.0:8081
    KAFKA_OTTLA_RELAY_STORAGE: file:///var/lib/ottla-bucket
  # Dependencies of the brokers, which are therefore stopped first and can hand over their leaderships.
  coordinators: &coordinators [coordinator-1, coordinator-2, coordinator-3]

services:
  coordinator-1:
    image: ottla-coordinator:latest
    restart: unless-stopped
    # Rotates its files, unlike Docker's default driver.
    logging: {driver: local}
    environment:
      <<: *quorum
      KAFKA_NODE_ID: "101"
    volumes: ["coordinator-1:/var/lib/ottla"]
  coordinator-2:
    image: ottla-coordinator:latest
    restart: unless-stopped
    logging: {driver: local}
    environment:
      <<: *quorum
      KAFKA_NODE_ID: "102"
    volumes: ["coordinator-2:/var/lib/ottla"]
  coordinator-3:
    image: ottla-coordinator:latest
    restart: unless-stopped
    logging: {driver: local}
    environment:
      <<: *quorum
      KAFKA_NODE_ID: "103"
    volumes: ["coordinator-3:/var/lib/ottla"]

  broker-1:
    image: ottla-broker:latest
    restart: unless-stopped
    logging: {driver: local}
    stop_grace_period: 60s
    depends_on: *coordinators
    environment:
      <<: [*quorum, *broker]
      KAFKA_NODE_ID: "1"
      KAFKA_BROKER_RACK: zone-1
      KAFKA_LISTENERS: INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:19092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:9092,HOST://127.0.0.1:${OTTLA_PORT_1:-19092}
    ports: ["127.0.0.1:${OTTLA_PORT_1:-19092}:19092", "127.0.0.1:${OTTLA_REGISTRY_PORT_1:-}:8081"]
    volumes: ["broker-1:/var/lib/ottla", "bucket:/var/lib/ottla-bucket"]
  broker-2:
    image: ottla-broker:latest
    restart: unless-stopped
    logging: {driver: local}
    stop_grace_period: 60s
    depends_on: *coordinators
    environment:
      <<: [*quorum, *broker]
      KAFKA_NODE_ID: "2"
      KAFKA_BROKER_RACK: zone-2
      KAFKA_LISTENERS: INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:29092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:9092,HOST://127.0.0.1:${OTTLA_PORT_2:-29092}
    ports: ["127.0.0.1:${OTTLA_PORT_2:-29092}:29092", "127.0.0.1:${OTTLA_REGISTRY_PORT_2:-}:8081"]
    volumes: ["broker-2:/var/lib/ottla", "bucket:/var/lib/ottla-bucket"]
  broker-3:
    image: ottla-broker:latest
    restart: unless-stopped
    logging: {driver: local}
    stop_grace_period: 60s
    depends_on: *coordinators
    environment:
      <<: [*quorum, *broker]
      KAFKA_NODE_ID: "3"
      KAFKA_BROKER_RACK: zone-3
      KAFKA_LISTENERS: INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:39092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:9092,HOST://127.0.0.1:${OTTLA_PORT_3:-39092}
    ports: ["127.0.0.1:${OTTLA_PORT_3:-39092}:39092", "127.0.0.1:${OTTLA_REGISTRY_PORT_3:-}:8081"]
    volumes: ["broker-3:/var/lib/ottla", "bucket:/var/lib/ottla-bucket"]

volumes:
  bucket:
  coordinator-1:
  coordinator-2:
  coordinator-3:
  broker-1:
  broker-2:
  broker-3:
