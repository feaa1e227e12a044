# Three brokers and the development store, for clients on this machine and in other containers (docs/containers.md):
#
#   make image && docker compose up --wait
#   bin/tidewater topic create orders -p 3 --tiered -b 127.0.0.1:9092
#   docker compose run --rm cli cluster status
#   docker compose cp broker-1:/secrets/admin-token .       (the login of the console)
#   docker compose down          (with -v the data goes, too)
#
# Kafka on 127.0.0.1:9092, 9093 and 9094, console and metrics on 9644, 9645 and 9646. Broker 1 serves the schema registry
# on 8081, the HTTP proxy on 8082 and the catalog on 8181 (every broker could), which tells engines to read from 9000, the
# store. That one is for development: one directory, fixed keys.
# Other containers find Kafka on broker-1:19092, broker-2:19092 and broker-3:19092.
# Profiles add Prometheus, Grafana, Trino and Spark: see their services below.
# `make docker-test` brings all up beside nothing else, uses it, restarts it, and takes it away again.

x-image: &image
  image: tidewater
  pull_policy: never # `make image` builds it

x-broker: &broker
  <<: *image
  restart: unless-stopped
  depends_on:
    store: {condition: service_started}
    token: {condition: service_completed_successfully}
  stop_grace_period: 20s

x-settings: &settings
  TIDEWATER_DATA_DIR: /data
  TIDEWATER_SEEDS: broker-1:33145,broker-2:33145,broker-3:33145
  TIDEWATER_BUCKET: s3://tidewater?endpoint=http://store:9000&region=us-east-1
  TIDEWATER_BUCKET_ACCESS_KEY: tidewater
  TIDEWATER_BUCKET_SECRET_KEY: tidewater
  TIDEWATER_REGISTRY_ADDR: 0.0.0.0:8081
  TIDEWATER_PROXY_ADDR: 0.0.0.0:8082
  TIDEWATER_CATALOG_ADDR: 0.0.0.0:8181
  TIDEWATER_CATALOG_ACCESS_KEY: tidewater-readonly
  TIDEWATER_CATALOG_SECRET_KEY: tidewater
  TIDEWATER_CATALOG_S3_ENDPOINT: http://127.0.0.1:9000
  TIDEWATER_ADMIN_TOKEN_FILE: /secrets/admin-token

services:
  # Creates the admin token at the first start, and ends. At /data, a new volume belongs to the image's user.
  token:
    <<: *image
    command: [container, token, /data/admin-token]
    network_mode: none
    healthcheck: {disable: true}
    volumes: [secrets:/data]

  cli:
    <<: *image
    profiles: [cli]
    command: [--help]
    healthcheck: {disable: true}
    environment:
      TIDEWATER_BROKERS: broker-1:19092,broker-2:19092,broker-3:19092
      TIDEWATER_ADMIN_TOKEN_FILE: /secrets/admin-token
    volumes: [secrets:/secrets:ro]

  store:
    <<: *image
    command: [s3, --data-dir, /data, --addr, 0.0.0.0:9000]
    restart: unless-stopped
    ports: ["127.0.0.1:9000:9000"]
    volumes: [store:/data]

  broker-1:
    <<: *broker
    environment:
      <<: *settings
      TIDEWATER_NODE_ID: 1
      TIDEWATER_RACK: a
      TIDEWATER_RPC_ADDR: 0.0.0.0:33145
      TIDEWATER_RPC_ADVERTISED: broker-1:33145
      TIDEWATER_KAFKA_ADDR: 0.0.0.0:9092
      TIDEWATER_KAFKA_ADVERTISED: 127.0.0.1:9092
      TIDEWATER_KAFKA_LISTENERS: containers=PLAINTEXT://0.0.0.0:19092?advertised=broker-1:19092
      TIDEWATER_ADMIN_ADDR: 0.0.0.0:9644 # commands learn this port from the broker, so the host has the same
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8081:8081", "127.0.0.1:8082:8082", "127.0.0.1:8181:8181", "127.0.0.1:9644:9644"]
    volumes: [broker-1:/data, secrets:/secrets:ro]

  broker-2:
    <<: *broker
    environment:
      <<: *settings
      TIDEWATER_NODE_ID: 2
      TIDEWATER_RACK: b
      TIDEWATER_RPC_ADDR: 0.0.0.0:33145
      TIDEWATER_RPC_ADVERTISED: broker-2:33145
      TIDEWATER_KAFKA_ADDR: 0.0.0.0:9092
      TIDEWATER_KAFKA_ADVERTISED: 127.0.0.1:9093
      TIDEWATER_KAFKA_LISTENERS: containers=PLAINTEXT://0.0.0.0:19092?advertised=broker-2:19092
      TIDEWATER_ADMIN_ADDR: 0.0.0.0:9645
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9645"]
    volumes: [broker-2:/data, secrets:/secrets:ro]

  broker-3:
    <<: *broker
    environment:
      <<: *settings
      TIDEWATER_NODE_ID: 3
      TIDEWATER_RACK: c
      TIDEWATER_RPC_ADDR: 0.0.0.0:33145
      TIDEWATER_RPC_ADVERTISED: broker-3:33145
      TIDEWATER_KAFKA_ADDR: 0.0.0.0:9092
      TIDEWATER_KAFKA_ADVERTISED: 127.0.0.1:9094
      TIDEWATER_KAFKA_LISTENERS: containers=PLAINTEXT://0.0.0.0:19092?advertised=broker-3:19092
      TIDEWATER_ADMIN_ADDR: 0.0.0.0:9646
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9646"]
    volumes: [broker-3:/data, secrets:/secrets:ro]

  # docker compose --profile prometheus up -d      http://127.0.0.1:9090/alerts
  prometheus:
    profiles: [prometheus, grafana]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus

  # docker compose --profile grafana up -d         http://127.0.0.1:3000, to view without a login
  grafana:
    profiles: [grafana]
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    depends_on: [prometheus]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false" # else admin:admin would work
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/tidewater.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/grafana/datasources.yml:/etc/grafana/provisioning/datasources/tidewater.yml:ro
      - ./deploy/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/tidewater.yml:ro
      - ./deploy/grafana/tidewater.json:/etc/grafana/dashboards/tidewater.json:ro

  # docker compose --profile trino up -d && docker compose exec trino trino
  trino:
    profiles: [trino]
    image: trinodb/trino:476
    depends_on: [broker-1]
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["./deploy/trino/tidewater.properties:/etc/trino/catalog/tidewater.properties:ro"]

  # docker compose run --rm spark
  spark:
    profiles: [spark]
    image: apache/spark:4.0.1
    depends_on: [broker-1, broker-2, broker-3]
    entrypoint: [/opt/spark/bin/spark-sql]
    stdin_open: true
    tty: true
    volumes: ["./deploy/spark/spark-defaults.conf:/opt/spark/conf/spark-defaults.conf:ro"]

volumes:
  secrets:
  prometheus:
  store:
  broker-1:
  broker-2:
  broker-3:
