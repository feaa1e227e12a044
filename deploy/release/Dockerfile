# The image: the static binary, and the authorities that sign the certificates of buckets.
# `make image` or `make release` prepares the context.
FROM scratch
LABEL org.opencontainers.image.title=Tidewater org.opencontainers.image.licenses=Apache-2.0
COPY tidewater LICENSE NOTICE /
COPY ca-certificates.crt /etc/ssl/certs/
COPY --chown=65532:65532 empty/ /
USER 65532:65532
WORKDIR /data
# With this, `docker exec NAME tidewater` finds the binary.
ENV PATH=/
VOLUME /data
# Kafka, admin, schema registry, HTTP proxy, Iceberg REST catalog, between brokers
EXPOSE 9092 9644 8081 8082 8181 33145
# With this, dev listens on all interfaces, and servers answer the health check.
ENV TIDEWATER_IN_IMAGE=true
HEALTHCHECK --interval=5s --timeout=10s --start-period=2m CMD ["/tidewater", "container", "health"]
ENTRYPOINT ["/tidewater"]
CMD ["broker"]
