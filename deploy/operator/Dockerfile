# The operator's image: its binary, and the chart from which it makes the brokers' objects. deploy/release/build prepares the context.
FROM scratch
LABEL org.opencontainers.image.title="Tidewater operator" org.opencontainers.image.licenses=Apache-2.0
COPY operator LICENSE NOTICE /
COPY tidewater /tidewater
USER 65532:65532
ENTRYPOINT ["/operator"]
