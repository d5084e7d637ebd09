# An image with only the coordinator: `make images` builds the static binary and puts it beside this file.
FROM scratch
COPY --chown=65532:65532 data /var/lib/ottla
COPY notices /usr/share/doc/ottla
COPY ottla-coordinator /ottla-coordinator
USER 65532:65532
# A mounted server.properties overrides OTTLA_DEFAULT_*, but not the addresses for HTTP: the health check does not read that
# file. The second one is used if a listener has the port of the first. KAFKA_OTTLA_HTTP_LISTENER overrides both.
ENV OTTLA_DEFAULT_LOG_DIR=/var/lib/ottla \
    OTTLA_DEFAULT_PROCESS_ROLES=controller \
    OTTLA_DEFAULT_CONTROLLER_LISTENER_NAMES=CONTROLLER \
    OTTLA_DEFAULT_LISTENERS=CONTROLLER://0.0.0.0:9093 \
    OTTLA_IMAGE_HTTP_LISTENERS=0.0.0.0:9095,0.0.0.0:9195
VOLUME /var/lib/ottla
EXPOSE 9093 9095
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=3s --start-period=60s --retries=5 CMD ["/ottla-coordinator", "health"]
ENTRYPOINT ["/ottla-coordinator"]
