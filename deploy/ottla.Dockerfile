# An image with the command `ottla`, for operators of brokers in containers: `make images` builds the static binary and
# puts it beside this file.
FROM scratch
COPY notices /usr/share/doc/ottla
COPY ottla /ottla
USER 65532:65532
ENTRYPOINT ["/ottla"]
