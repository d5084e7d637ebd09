# An image with only the broker, which also runs as a coordinator: `make images` builds the static binary and puts it beside this file.
FROM scratch
COPY --chown=65532:65532 data /var/lib/ottla
# For a volume that several brokers share in place of a bucket.
COPY --chown=65532:65532 data /var/lib/ottla-bucket
# Data directories of Kafka's common images: a new volume that their compose files mount there gets this owner.
COPY --chown=65532:65532 data /tmp
COPY --chown=65532:65532 data /tmp/kafka-logs
COPY --chown=65532:65532 data /tmp/kraft-combined-logs
COPY --chown=65532:65532 data /var/lib/kafka
COPY --chown=65532:65532 data /var/lib/kafka/data
COPY --chown=65532:65532 data /bitnami
COPY --chown=65532:65532 data /bitnami/kafka
COPY --chown=65532:65532 data /bitnami/kafka/data
COPY --chown=65532:65532 data /kafka
COPY notices /usr/share/doc/ottla
COPY ottla-broker /ottla-broker
USER 65532:65532
# A mounted server.properties overrides OTTLA_DEFAULT_*, but not the addresses for HTTP: the health check does not read that
# file. The second one is used if a listener has the port of the first. KAFKA_OTTLA_HTTP_LISTENER overrides both.
ENV OTTLA_IMAGE_ROOT=/ \
    OTTLA_DEFAULT_LOG_DIR=/var/lib/ottla \
    OTTLA_DEFAULT_LISTENERS=PLAINTEXT://0.0.0.0:9092 \
    OTTLA_IMAGE_HTTP_LISTENERS=0.0.0.0:9095,0.0.0.0:9195
VOLUME /var/lib/ottla
EXPOSE 9092 9095
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=3s --start-period=60s --retries=5 CMD ["/ottla-broker", "health"]
ENTRYPOINT ["/ottla-broker"]
