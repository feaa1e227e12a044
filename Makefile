# `make` alone prints the targets.
.DEFAULT_GOAL := help
GO ?= go
# One static binary; tests and linters take the packages as they were built for
# it, so that nothing is compiled twice. Only the race detector needs cgo.
export CGO_ENABLED = 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath
STATICCHECK_VERSION := v0.8.2
# Packages whose goroutines and locks are worth the race detector's price; the
# simulation has one goroutine.
# The clients of the clouds and the exporter of traces would make it compile their libraries a second time.
RACE = $(filter-out %/objstore/gcs %/objstore/azure %/tracing/otlp,$(shell $(GO) list ./broker/... ./tiering/... ./iceberg/... ./catalog/... ./readreplica/... ./internal/...))
# The tests of these packages take long on one core, and start no broker whose timeouts could expire. So they run side by side.
RACE_TOGETHER = $(addprefix tidewater/,broker/log/partition iceberg/commit broker/log/journal broker/log/segment tiering/compact \
	tiering/archive tiering/manifest iceberg/columns iceberg/translate iceberg/verify)

help: ## this list
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 18

build: ## bin/tidewater, static
	$(GO) build -ldflags "-s -w" -o bin/tidewater ./cmd/tidewater

demo: build ## the main job, end to end, on embedded defaults (KEEP=1 leaves it running)
	$(GO) run ./demo -binary bin/tidewater $(if $(KEEP),-keep)

# With -vet=off, `go test` does not analyse every dependency once more: `make lint` runs all of vet.
test: ## unit and integration tests and the simulation's first seeds; needs Go only
	$(GO) test -short -vet=off -timeout 30m ./...

test-all: ## the same tests with more seeds and crash points, and those that take long
	$(GO) test -timeout 120m ./...

race: ## the same tests under the race detector
	@CGO_ENABLED=1 $(GO) list -race -test -export $(RACE) >/dev/null # compiles on all cores; -p 1 below also holds for compiling
	@CGO_ENABLED=1 $(GO) test -race -vet=off -p 1 -timeout 25m $(filter-out %/internal/sim $(RACE_TOGETHER),$(RACE))
	@CGO_ENABLED=1 $(GO) test -race -vet=off -timeout 15m $(RACE_TOGETHER)

sim: ## the simulation: make sim SEED=7 replays one, make sim SEEDS=5000 runs many on two cores
	$(GO) test -c -o bin/sim.test ./test/sim
ifdef SEED
	cd test/sim && ../../bin/sim.test -test.v -test.run 'TestSeed$$' -seed $(SEED)
else
	cd test/sim && ../../bin/sim.test -test.timeout 24h -test.v -test.run TestSeeds -seeds $(or $(SEEDS),1000) -share 0/2 & first=$$!; \
	(cd test/sim && ../../bin/sim.test -test.timeout 24h -test.v -test.run TestSeeds -seeds $(or $(SEEDS),1000) -share 1/2); second=$$?; \
	wait $$first && exit $$second
endif

together: ## random steps of all features on a source and a replica, against a model (SEED=7, or SEEDS=50; STEPS=14)
	$(GO) test -count=1 -vet=off -timeout 24h -v ./server -run TestFeaturesTogether -together $(or $(SEED),1-$(or $(SEEDS),50)) -together-steps $(or $(STEPS),14)

planted: ## the simulation on builds that are broken on purpose: each fault and the seed that caught it
	@mkdir -p bin
	@$(GO) test -count=1 -timeout 40m -v -run 'Planted|Caught|Storm' ./test/sim >bin/planted.log 2>&1 || { cat bin/planted.log; exit 1; }
	@sed -n 's/.*planted: //p' bin/planted.log | awk -F'\t' '{ printf "%-52s seed %-3d %s\n", $$1, $$2, $$3 } END { print NR " planted faults, all caught" }'

test-upgrade: ## data and clusters of an earlier build, which is built from this clone's history
	$(GO) test -count=1 -v -run 'EarlierBuild' ./cmd/tidewater

reference: ## write the pages of docs/reference from the code again
	$(GO) test -count=1 -run TestReference ./cmd/tidewater ./server ./broker/kafka -rewrite

fuzz: ## every fuzzer for TIME each (default 20s)
	./test/lint/fuzz $(or $(TIME),20s)

lint: ## gofmt, vet, staticcheck, the tree's own rules
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo 'gofmt: format the files above'; exit 1; }
	$(GO) vet -tags stores ./...
	$(GO) run honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK_VERSION) ./...
	$(GO) test ./test/lint

e2e: build ## the same road with kcat, librdkafka, the Java client, PyIceberg and DuckDB; Kafka's operator tools on three brokers
	./test/e2e/run
	./test/e2e/operator

console-test: build ## every page of the console in Chromium, light, dark and at phone width, and faults on three brokers (QUICK=1, SCREENSHOTS=docs/console)
	./test/e2e/console/run

oidc-test: build ## logins to the console at a real Keycloak, in Chromium; needs Node.js, Java and Maven
	./test/e2e/console/oidc

connect-test: build ## the console's pages for Kafka Connect in Chromium, with a real worker; needs Node.js and Java (SCREENSHOTS=docs/console)
	CONNECT=1 ./test/e2e/console/run

migrate-test: build ## the guide "Move from Kafka" as it is written: MirrorMaker 2 from Apache Kafka to three brokers; needs Java
	./test/e2e/migrate

docs-test: build ## the commands in the documentation, as they are written; most pages need root (QUICK=1, ONLY=README,restore, LIST=1)
	$(GO) run ./test/e2e/docs $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY)) $(if $(LIST),-list)

.PHONY: oidc-test connect-test migrate-test docs-test

monitoring: build ## the alert rules with promtool, and every query of the dashboard on a real Prometheus
	./test/e2e/monitoring

stores: build ## the conformance suite, a broker and a restore on MinIO, a directory, and emulators of GCS and Azure; needs micromamba and npm
	./test/e2e/stores

engines: build ## seven query engines compare every value while topics are written; needs 6 GB of memory (ONLY=duckdb,trino PARTS=values SCANS=1)
	./test/e2e/engines

compat: build ## what others wrote against Kafka, beside Apache Kafka itself (ONLY=franz-go,connect)
	$(GO) run ./test/compat -binary bin/tidewater $(if $(ONLY),-only $(ONLY))

docker-test: build ## the image and docker-compose.yml: up, restarts, a kill, log and table agree; needs Docker
	./test/e2e/docker

bench: build ## what Tidewater does alone: produce, fetch, start, restore and more (bench/README.md)
	$(GO) run ./bench -binary bin/tidewater

bench-kafka: build ## Tidewater beside Apache Kafka in one run, with ratios (QUICK=1, ONLY=produce,latency)
	$(GO) run ./bench kafka -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-lakehouse: build ## what tiering and tables cost, next to Kafka with its Iceberg sink (QUICK=1, ONLY=plain-10,json-10)
	$(GO) run ./bench lakehouse -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-bucket: build ## cold reads, loss, promote and large restores next to their bounds (QUICK=1, ONLY=loss,failover)
	$(GO) run ./bench bucket -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

harness: build ## real brokers under faults, needs root (NODES=3 TIME=5m SEED=1)
	@why=$$(test/faults/needs) || { echo "harness: $$why"; exit 1; }
	$(GO) build -o bin/harness ./test/faults
	PATH="$$PATH:/usr/sbin:/sbin" bin/harness -binary bin/tidewater -nodes $(or $(NODES),3) -time $(or $(TIME),5m) -seed $(or $(SEED),1)

failover: build ## real brokers of two sites promote and fail back under load and kills (ROUNDS=10 SEED=1)
	$(GO) build -o bin/failover ./test/faults/failover
	bin/failover -binary bin/tidewater -rounds $(or $(ROUNDS),10) -seed $(or $(SEED),1)

moves: build ## real brokers move their bucket, and unmount and mount a topic, under load and kills (ROUNDS=4 SEED=1)
	$(GO) build -o bin/failover ./test/faults/failover
	bin/failover -binary bin/tidewater -moves -rounds $(or $(ROUNDS),4) -seed $(or $(SEED),1)

.PHONY: moves

hostile: build ## an ordinary user attacks a secured broker; other clients must not notice (TIME=1m SEED=1)
	$(GO) build -o bin/hostile ./test/faults/hostile
	bin/hostile -binary bin/tidewater -time $(or $(TIME),1m) -seed $(or $(SEED),1)

# The public address of releases. There is none yet.
DOWNLOAD_URL ?=

release: ## dist/: archives, SBOMs, Debian packages, image, chart, checksums (VERSION=v1.2.3 PLATFORMS=linux/amd64 PARTS="archive deb")
	rm -rf dist
	GO="$(GO)" DOWNLOAD_URL="$(DOWNLOAD_URL)" ./deploy/release/build

package-test: ## the Debian package in a chroot: install, verify the unit, run, upgrade, purge; needs root and apt
	./test/e2e/package

helm-test: build ## the Helm chart: render, decode strictly, and restart its three brokers in chroots; needs root, and helm or micromamba
	./test/e2e/helm

.PHONY: release package-test helm-test

clean: ## what make made
	rm -rf bin data dist

.PHONY: oidc-test
.PHONY: help build demo test test-all test-upgrade race sim together planted reference fuzz lint e2e console-test monitoring stores engines compat docker-test bench bench-kafka bench-lakehouse bench-bucket harness failover hostile clean
