# The suites that check the whole product. The Makefile includes this file, so each suite is a target that prints to the terminal.
# `make long` runs those below "Outside the gate" in this order; test/long says what each needs.

# In the gate.

harness: build ## real brokers under faults, needs root (NODES=3 TIME=5m SEED=1 TABLES=4; AT_LIMIT=1 keeps the disks at their limit)
	@why=$$(test/faults/needs) || { echo "harness: $$why"; exit 1; }
	$(GO) build -o bin/harness ./test/faults
	PATH="$$PATH:/usr/sbin:/sbin" bin/harness -binary bin/tidewater -nodes $(or $(NODES),3) -time $(or $(TIME),5m) -seed $(or $(SEED),1) -tables $(or $(TABLES),4) \
		$(if $(AT_LIMIT),-at-limit)

hostile: build ## an ordinary user attacks a secured broker; other clients must not notice (TIME=1m SEED=1)
	$(GO) build -o bin/hostile ./test/faults/hostile
	bin/hostile -binary bin/tidewater -time $(or $(TIME),1m) -seed $(or $(SEED),1)

e2e: build ## the same road with kcat, librdkafka, the Java client, PyIceberg and DuckDB
	./test/e2e/run

# Too long for `make long`. The gate, planted and sim-restores run every test of the first, and three brief suites those of the second.

test-all: ## the tests of all packages, with all seeds and crash points
	$(GO) test -timeout 120m ./...

compat: build ## what others wrote against Kafka, beside Apache Kafka itself (ONLY=franz-go,connect)
	$(GO) run ./test/compat -binary bin/tidewater $(if $(ONLY),-only $(ONLY))

# Too long, too. `make long` has soak-short.

soak: build ## a secured cluster keeps every promise for hours, needs root (TIME=2h SEED=1 OUT=dir; PLANT=leak or pause must fail)
	@why=$$(test/faults/needs) || { echo "soak: $$why"; exit 1; }
	$(GO) build -o bin/harness ./test/faults
	$(if $(PLANT),GO="$(GO)" test/faults/plant $(PLANT))
	PATH="$$PATH:/usr/sbin:/sbin" bin/harness -soak -binary bin/tidewater$(if $(PLANT),-$(PLANT)) -time $(or $(TIME),2h) -seed $(or $(SEED),1) \
		-commit "$$(git describe --always --dirty --exclude '*')$(if $(PLANT), with a planted $(PLANT))" $(if $(OUT),-out $(OUT))

# Outside the gate.

sim-seeds: ## 1,000 seeds of the simulation, of which the gate runs half
	$(MAKE) sim SEEDS=1000

planted: ## the simulation on builds that are broken on purpose: each fault and the seed that caught it
	@mkdir -p bin
	@$(GO) test -count=1 -timeout 90m -v -run 'Planted|Caught|Storm' ./test/sim >bin/planted.log 2>&1 || { cat bin/planted.log; exit 1; }
	@sed -n 's/.*planted: //p' bin/planted.log | awk -F'\t' '{ printf "%-52s seed %-3d %s\n", $$1, $$2, $$3 } END { print NR " planted faults, all caught" }'

sim-restores: ## the simulation's tests of restores, with more seeds than in the gate
	$(GO) test -count=1 -vet=off -timeout 30m -skip 'TestSeeds$$|Planted|Caught|Storm' ./test/sim

race-packages: ## under the race detector: the short tests of packages that the gate runs without it
	@CGO_ENABLED=1 ./test/race other-packages $(RACE_TEST)

race-brokers: ## under the race detector: all short tests of whole brokers, not only those of the gate
	@CGO_ENABLED=1 ./test/race all-brokers $(RACE_TEST)

memory: build ## all features run next to the attack of hostile, and the broker with its children stays within --memory (TIME=10m MIB=1024)
	$(GO) build -o bin/hostile ./test/faults/hostile
	bin/hostile -binary bin/tidewater -features -time $(or $(TIME),10m) -memory $(or $(MIB),1024) -seed $(or $(SEED),1)

soak-short: ## a soak of eight minutes
	$(MAKE) soak TIME=8m

together: ## random steps of all features on a source and a replica, against a model (SEED=7, or SEEDS=50; STEPS=14)
	$(GO) test -count=1 -vet=off -timeout 24h -v ./server -run TestFeaturesTogether -together $(or $(SEED),1-$(or $(SEEDS),50)) -together-steps $(or $(STEPS),14)

rebuild-test: ## three brokers rebuild a table under load and kills, and every query is exact (ROWS=10000000 KILLS=6)
	$(GO) test -count=1 -vet=off -timeout 2h -v ./cmd/tidewater -run TestRebuildUnderLoadAndKills -rebuild-rows $(or $(ROWS),10000000) -rebuild-kills $(or $(KILLS),6)

failover: build ## real brokers of two sites promote and fail back under load and kills (ROUNDS=10 SEED=1)
	$(GO) build -o bin/failover ./test/faults/failover
	bin/failover -binary bin/tidewater -rounds $(or $(ROUNDS),10) -seed $(or $(SEED),1)

moves: build ## real brokers move their bucket, and unmount and mount a topic, under load and kills (ROUNDS=4 SEED=1)
	$(GO) build -o bin/failover ./test/faults/failover
	bin/failover -binary bin/tidewater -moves -rounds $(or $(ROUNDS),4) -seed $(or $(SEED),1)

hostile-sweep: build ## each Kafka API and each HTTP route gets input that amplifies; no request may allocate much (ONLY=catalog)
	$(GO) build -o bin/hostile ./test/faults/hostile
	bin/hostile -binary bin/tidewater -sweep -only '$(ONLY)'

scripts-test: ## random JavaScript against Node.js, and rules on Protobuf against cel-go's own support (SEED=1 SEEDS=50)
	$(GO) test -count=1 -vet=off -timeout 30m -v ./transform/guest -run AgreeWithNode -node-seed $(or $(SEED),1) -node-seeds $(or $(SEEDS),50)
	$(GO) test -count=1 -vet=off -timeout 30m ./policy -run AgreeWithCEL -rules-seed $(or $(SEED),1) -rules-seeds $(or $(SEEDS),50)

sql-test: ## 4,000 random queries of the built-in engine against DuckDB, of which the gate runs a quarter
	./test/e2e/install
	$(GO) test -count=1 -vet=off -timeout 30m ./iceberg/sql -run TestAnswersAreThoseOfDuckDB -python "$$PWD/.venv/bin/python" -queries 4000

kafka-tools: build ## Kafka's own tools for operators on three brokers; needs Java and Maven
	./test/e2e/operator

monitoring: build ## the alert rules with promtool, and every query of the dashboard on a real Prometheus
	./test/e2e/monitoring

console-test: build ## every page of the console in Chromium, light, dark and at phone width, and faults on three brokers (QUICK=1, SCREENSHOTS=docs/console)
	./test/e2e/console/run

docs-test: build ## the commands in the documentation, as they are written; most pages need root (QUICK=1, ONLY=README,restore, LIST=1)
	$(GO) run ./test/e2e/docs $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY)) $(if $(LIST),-list)

examples-test: build ## the programs in examples/, by the commands of their guides; needs Python, npm, Java and Maven (ONLY=python,node,go,java)
	./test/e2e/examples $(ONLY)

oidc-test: build ## logins to the console at a real Keycloak, in Chromium; needs Node.js, Java and Maven
	./test/e2e/console/oidc

connect-test: build ## the console's pages for Kafka Connect in Chromium, with a real worker; needs Node.js and Java (SCREENSHOTS=docs/console)
	CONNECT=1 ./test/e2e/console/run

proxy-test: build ## the HTTP proxy with Confluent's serializers in five formats, and with schemathesis (EXAMPLES=50 SEED=1)
	./test/e2e/proxy/run

json-test: build ## tables in mode auto against DuckDB's read_json, for generated records and public files; needs npm (SEED=1 SEEDS=20 ONLY=webhooks)
	./test/e2e/json/run

migrate-test: build ## links from Apache Kafka 4 and 2.8, there and back, with logins and kill -9; needs Java and npm (ONLY=mirror,2.8/kills)
	./test/e2e/migrate $(ONLY)

debezium: build ## the guide "Tables that follow a database": PostgreSQL, Debezium and pgbench, with kill -9; needs Java
	./test/e2e/debezium

database-test: build ## random tables and changes in PostgreSQL and MariaDB, through Debezium; each table must equal its source (SEED=7, or SEEDS=200; ONLY=mariadb)
	./test/e2e/debezium database

stores: build ## the conformance suite, a broker and a restore on MinIO, a directory, and emulators of GCS and Azure; needs micromamba and npm
	./test/e2e/stores

catalogs: build ## tables in a real Unity Catalog and Nessie under faults, a restore and a promote; publication to Glue on moto; needs root (TIME=2m ONLY=unity,nessie,glue)
	./test/e2e/catalogs

rck: build ## Iceberg's REST compatibility kit on the catalog; needs Java
	./test/e2e/rck/run

engines: build ## seven query engines compare every value while topics are written; needs 6 GB of memory (ONLY=duckdb,trino PARTS=values SCANS=1)
	./test/e2e/engines

products: build ## the pages of DuckDB, Trino, Spark, ClickHouse and Flink on a secured cluster with MinIO, until their keys have expired (QUICK=1 ONLY=duckdb,trino)
	./test/e2e/products/run

COMPAT_BRIEF = $(GO) run ./test/compat -binary bin/tidewater -brief -brokers tidewater-3,kafka -only

compat-clients: build ## the tests of Go, Python and JavaScript clients on three brokers; what fails runs on Apache Kafka, too
	$(COMPAT_BRIEF) franz-go,sarama,kafka-python,aiokafka,confluent-python,kafkajs

compat-c: build ## the same for librdkafka and its JavaScript client, which are compiled first
	$(COMPAT_BRIEF) confluent-javascript,histories,librdkafka

compat-java: build ## the same for Kafka's tools, Kafka Connect, MirrorMaker 2 and Spark
	$(COMPAT_BRIEF) kafka-tools,connect,mirrormaker,spark

helm-test: build ## the Helm chart: render, decode strictly, and restart its three brokers in chroots; needs root, and helm or micromamba
	./test/e2e/helm

kubernetes: ## the image, the chart and the operator of a release on a real Kubernetes node, under load; needs root, apt and micromamba (ONLY=Chart)
	./test/kubernetes/run $(ONLY)

package-test: ## the Debian package and the archive of a release in a chroot: install, verify the unit, run, upgrade, purge; needs root and apt
	./test/e2e/package

docker-test: build ## the image, dev, Compose and Testcontainers, from the host and from containers; needs Docker, or root, apt and micromamba
	./test/e2e/docker

.PHONY: sql-test kafka-tools examples-test scripts-test database-test
.PHONY: soak soak-short harness hostile planted e2e test-all sim-seeds sim-restores race-packages race-brokers together failover moves monitoring console-test
.PHONY: hostile-sweep docs-test oidc-test connect-test proxy-test json-test migrate-test debezium stores catalogs rck engines products compat compat-clients compat-c compat-java helm-test kubernetes package-test docker-test
