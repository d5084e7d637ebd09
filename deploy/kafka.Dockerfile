# The broker with what Testcontainers and compose files expect of the image apache/kafka: a shell, its start script and some of its
# tools. `make images` puts `root` (from scripts/kafka-image-root) and the command beside this file.
FROM ottla-broker:latest
COPY root /
COPY ottla /usr/bin/ottla
# Testcontainers' module for Rust writes its start script here.
COPY --chown=65532:65532 kafka /opt/kafka
ENV PATH=/usr/bin:/opt/kafka/bin
ENTRYPOINT []
CMD ["/etc/kafka/docker/run"]
