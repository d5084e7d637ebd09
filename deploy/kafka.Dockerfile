# The broker with what Testcontainers and compose files expect of apache/kafka and Confluent's images: a shell, their start scripts and
# some of their tools. `make images` puts the files of scripts/package/kafka-image-root and the command beside this file.
FROM ottla-broker:latest
COPY root /
COPY ottla /usr/bin/ottla
# Testcontainers' module for Rust writes its start script here.
COPY --chown=65532:65532 kafka /opt/kafka
# Those for Confluent's images edit these scripts, and write ZooKeeper's settings to the working directory.
COPY --chown=65532:65532 confluent /etc/confluent/docker
COPY --chown=65532:65532 zookeeper.properties /
ENV PATH=/usr/bin:/opt/kafka/bin
ENTRYPOINT []
CMD ["/etc/kafka/docker/run"]
