# One broker with an embedded coordinator. Clients on this host use 127.0.0.1:9092, or the port in OTTLA_PORT;
# containers in the same network (`deploy_default` unless the project has another name) use broker:9092.
# The schema registry is at http://broker:8081, and on this host at the port in OTTLA_REGISTRY_PORT, or else a free one.
services:
  broker:
    image: ottla-broker:latest
    restart: unless-stopped
    # Rotates its files, unlike Docker's default driver.
    logging: {driver: local}
    stop_grace_period: 60s
    environment:
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LISTENERS: INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:19092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker:9092,HOST://127.0.0.1:${OTTLA_PORT:-9092}
      KAFKA_OTTLA_REGISTRY_LISTENER: 0.0.0.0:8081
    ports: ["127.0.0.1:${OTTLA_PORT:-9092}:19092", "127.0.0.1:${OTTLA_REGISTRY_PORT:-}:8081"]
    volumes: ["broker:/var/lib/ottla"]

volumes:
  broker:
