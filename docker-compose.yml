# Three nodes, Prometheus and Grafana on one machine, for evaluation:
#
#   docker compose up --build --detach        (or docker-compose 1.29 or later)
#   docker compose --profile kafka up --build --detach        (also starts Apache Kafka)
#   docker compose --profile postgres up --build --detach     (also starts PostgreSQL)
#
# deploy/compose/quic.yml adds MQTT over QUIC, which needs a certificate.
#
# All ports are published on loopback only. The passwords are random, unless you set them for the service `secrets`:
#
#   docker compose exec n1 cat /run/secrets/admin-password
x-node: &node
  image: rollcall:local
  restart: unless-stopped
  # Checks readiness: the node has joined, is caught up and holds a lease. Compose does not restart unhealthy containers.
  healthcheck:
    test: ["CMD", "rollcall-healthcheck", "ready"]
  depends_on: &after-secrets
    secrets: {condition: service_completed_successfully}
  init: false
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Docker kills a node that is still draining after this period. Keep ROLLCALL_STOP_TIMEOUT_S equal to it.
  stop_grace_period: 30s

x-settings: &settings
  ROLLCALL_STOP_TIMEOUT_S: "30"
  # For the links in notifications: the published admin port of n1.
  ROLLCALL_NODE__CONSOLE_URL: http://127.0.0.1:8191
  ROLLCALL_CLUSTER__NAME: compose
  ROLLCALL_CLUSTER__SEEDS: n1:7400,n2:7400,n3:7400
  ROLLCALL_CLUSTER__EXPECT_NODES: "3"
  ROLLCALL_CLUSTER__SECRET_FILE: /run/secrets/cluster-secret
  # Passed on only if it is set, during a rotation of the secret.
  ROLLCALL_CLUSTER__ACCEPTED_SECRETS:
  ROLLCALL_ADMIN_PASSWORD_FILE: /run/secrets/admin-password
  ROLLCALL_AUTH__METRICS_TOKEN_FILE: /run/secrets/metrics-token
  ROLLCALL_AUTH__BOOTSTRAP_USERS__0__USERNAME: user0
  ROLLCALL_AUTH__BOOTSTRAP_USERS__0__PASSWORD_FILE: /run/secrets/user0-password
  ROLLCALL_AUTH__BOOTSTRAP_USERS__0__ROLE: client
  ROLLCALL_LISTENERS__MQTT: 0.0.0.0:1883
  ROLLCALL_LISTENERS__WS: 0.0.0.0:8083
  ROLLCALL_LISTENERS__HTTP: 0.0.0.0:8080
  ROLLCALL_LISTENERS__ADMIN: 0.0.0.0:8081
  ROLLCALL_LISTENERS__MESH: 0.0.0.0:7400

services:
  # Runs once before the others.
  secrets:
    image: ${RUNTIME_IMAGE:-debian:bookworm-slim}
    entrypoint: ["sh", "/create-secrets"]
    working_dir: /secrets
    user: "0"
    network_mode: none
    environment:
      ROLLCALL_SECRET:
      ROLLCALL_ADMIN_PASSWORD:
      ROLLCALL_USER0_PASSWORD:
    volumes: ["./deploy/compose/create-secrets:/create-secrets:ro", "secrets:/secrets"]

  n1:
    <<: *node
    build:
      context: .
      args:
        BUILD_IMAGE: ${BUILD_IMAGE:-rust:1.100-bookworm}
        RUNTIME_IMAGE: ${RUNTIME_IMAGE:-debian:bookworm-slim}
        PGO: ${PGO:-0}
    environment:
      <<: *settings
      ROLLCALL_NODE__NAME: n1
      ROLLCALL_NODE__ADVERTISE_HOST: n1
    ports: ["127.0.0.1:1881:1883", "127.0.0.1:8181:8080", "127.0.0.1:8191:8081"]
    volumes: ["n1:/var/lib/rollcall", "secrets:/run/secrets:ro"]

  n2:
    <<: *node
    # The service n1 builds the image.
    pull_policy: never
    environment:
      <<: *settings
      ROLLCALL_NODE__NAME: n2
      ROLLCALL_NODE__ADVERTISE_HOST: n2
    ports: ["127.0.0.1:1882:1883", "127.0.0.1:8182:8080", "127.0.0.1:8192:8081"]
    volumes: ["n2:/var/lib/rollcall", "secrets:/run/secrets:ro"]

  n3:
    <<: *node
    # The service n1 builds the image.
    pull_policy: never
    environment:
      <<: *settings
      ROLLCALL_NODE__NAME: n3
      ROLLCALL_NODE__ADVERTISE_HOST: n3
    ports: ["127.0.0.1:1883:1883", "127.0.0.1:8183:8080", "127.0.0.1:8193:8081"]
    volumes: ["n3:/var/lib/rollcall", "secrets:/run/secrets:ro"]

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    restart: unless-stopped
    command: ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
    # It publishes no port, because it has no login. Query it through Grafana.
    depends_on: *after-secrets
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./helm/rollcall/alerts/rollcall.yml:/etc/prometheus/rollcall.yml:ro
      - prometheus:/prometheus
      - secrets:/run/secrets:ro

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.1.0}
    restart: unless-stopped
    depends_on: *after-secrets
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/admin-password
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/rollcall.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/compose/grafana/datasources.yml:/etc/grafana/provisioning/datasources/rollcall.yml:ro
      - ./deploy/compose/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/rollcall.yml:ro
      - ./helm/rollcall/dashboards:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana
      - secrets:/run/secrets:ro

  # A single Kafka node without authentication, for trying sinks and sources.
  kafka:
    image: ${KAFKA_IMAGE:-apache/kafka:4.4.0}
    profiles: [kafka]
    restart: unless-stopped
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      # Clients reconnect to the advertised address, so containers and the host each need their own listener.
      KAFKA_LISTENERS: NODES://:9092,HOST://:9094,CONTROLLER://127.0.0.1:9093
      KAFKA_ADVERTISED_LISTENERS: NODES://kafka:9092,HOST://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: NODES:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: NODES
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:9093
      # Internal topics default to three replicas.
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    ports: ["127.0.0.1:9092:9094"]
    volumes: ["kafka:/var/lib/kafka/data"]

  # PostgreSQL without TLS, for trying sinks, the status table and logins.
  postgres:
    image: ${POSTGRES_IMAGE:-postgres:18.6}
    profiles: [postgres]
    restart: unless-stopped
    environment:
      POSTGRES_DB: iot
      POSTGRES_USER: rollcall
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-change-me-three}
    # Over TCP, because the image first runs a temporary server on a Unix socket.
    healthcheck:
      test: ["CMD", "pg_isready", "--host=127.0.0.1", "--username=rollcall", "--dbname=iot"]
      interval: 5s
      retries: 12
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql"]

volumes:
  secrets:
  n1:
  n2:
  n3:
  prometheus:
  grafana:
  kafka:
  postgres:
