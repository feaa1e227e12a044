# Tidewater as Testcontainers' modules for Kafka start a broker: with a shell, and with scripts where theirs are.
#   make image && docker build -t tidewater-kafka:8 test/compat/testcontainers
FROM busybox:1.37
COPY --from=tidewater /tidewater /tidewater
COPY run /etc/kafka/docker/run
COPY run /etc/confluent/docker/run
COPY run /etc/confluent/docker/launch
# What the modules change or call before they run one of these, to no effect here.
RUN cd /etc/confluent/docker && mkdir -p /usr/sbin && printf '#!/bin/sh\nexec sh "$@"\n' >/bin/bash \
    && for f in bash-config configure ensure /bin/kafka-storage /bin/zookeeper-server-start; do echo '#!/bin/sh' >$f && chmod +x $f; done && chmod +x /bin/bash
WORKDIR /data
ENV TIDEWATER_ADMIN_ADDR=0.0.0.0:9644
EXPOSE 9092 9644
CMD ["/etc/kafka/docker/run"]
