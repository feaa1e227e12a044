# `make` alone prints the targets.
.DEFAULT_GOAL := help
GO ?= go
# One static binary; tests and linters take the packages as they were built for
# it, so that nothing is compiled twice. Only the race detector needs cgo.
export CGO_ENABLED = 0
# The linker drops the data for debuggers, so the compiler need not write it. Stack traces and profiles do not use it.
# Arrow's compute kernels are the largest package of the binary, and only rare casts call them. So they are not inlined.
KERNELS := github.com/apache/arrow-go/v18/arrow/compute/internal/kernels
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -gcflags=$(KERNELS)=-l
STATICCHECK_VERSION := v0.8.2
# With the tag, Pebble uses the same zstd as the binary, and compiles no C.
RACE_FLAGS = -race -tags pebblegozstd
RACE_TEST = $(GO) test $(RACE_FLAGS) -short -vet=off -timeout 30m
# The tests of whole clusters and commands that a plain `make test` runs. The gate runs all of them.
MAIN_TESTS := ^Test(Reference|FrozenData|DataSurvivesReopening|KilledBrokerIsReplaced|SecuredBroker|ReadReplicaFollows|RestoreContinuesAndFences)
# list prints the targets of makefiles with their help texts.
list = sed -n 's/^\([a-z0-9-]*\):.*\#\# \(.*\)/  make \1\t\2/p' $(1) | expand -t $(2)

help: ## this list
	@$(call list,Makefile,18)

build: ## bin/tidewater, static
	@GO="$(GO)" ./cmd/tidewater/build

image: build ## the container image "tidewater", in the local Docker engine
	@GO="$(GO)" ./deploy/release/image

demo: build ## the main job, end to end, on embedded defaults (KEEP=1 leaves it running)
	$(GO) run ./demo -binary bin/tidewater $(if $(KEEP),-keep)

# With -vet=off, `go test` does not analyse every dependency once more: `make lint` runs all of vet.
test: ## unit and integration tests and the simulation's first seeds; needs Go only (PACKAGE=./server RUN=TestName, or LONG=1 for all crash points and slow tests)
ifdef LONG # `make sim` and `make planted` run what this leaves out; the slowest package begins first
	@$(GO) test -vet=off -timeout 30m ./server $(filter-out $(shell $(GO) list -m)/server %/test/sim,$(shell $(GO) list ./...))
else ifneq ($(PACKAGE)$(RUN),)
	$(GO) test -short -vet=off -timeout 30m $(or $(PACKAGE),./...) $(if $(RUN),-run '$(RUN)')
else # the main tests wait for most of their time, so they run next to the other packages
	@$(GO) build ./cmd/tidewater ./server # or both commands would compile the same packages
	@$(GO) test -short -vet=off -timeout 30m -run '$(MAIN_TESTS)' ./server ./cmd/tidewater & main=$$!; \
	$(GO) test -short -vet=off -timeout 30m $(filter-out $(addprefix $(shell $(GO) list -m)/,server cmd/tidewater),$(shell $(GO) list ./...)); others=$$?; \
	wait $$main && exit $$others
endif

race: ## tests with goroutines, and chosen ones of whole brokers, under the race detector (ONLY=packages or ONLY=brokers)
	@CGO_ENABLED=1 $(GO) build $(RACE_FLAGS) ./server # on all cores, unlike the tests
	@for part in $(or $(ONLY),packages brokers); do CGO_ENABLED=1 ./test/race $$part $(RACE_TEST) || exit; done

stress: ## repeats tests under the race detector while all cores are busy (RUN=TestName, PACKAGE=./server, COUNT=50)
	@test -n "$(RUN)" || { echo 'make stress: name the tests, such as RUN=TestDataSurvivesReopening'; exit 2; }
	CGO_ENABLED=1 $(GO) test $(RACE_FLAGS) -vet=off -c -o bin/stress.test $(or $(PACKAGE),./server)
	@./test/stress "$(or $(PACKAGE),./server)" '$(RUN)' $(or $(COUNT),50)

long: ## the suites outside the gate, and a table of their results (SUITE=failover,stores)
	@MAKE="$(MAKE)" ./test/long $(SUITE)

suites: ## lists the suites and the benchmarks; each is a target of its own
	@$(call list,test/suites.mk bench/benchmarks.mk,24)

sim: ## the simulation: make sim SEED=7 replays one, make sim SEEDS=5000 runs many on two cores (HALF=1: only the odd ones)
	$(GO) test -c -o bin/sim.test ./test/sim
ifdef SEED
	cd test/sim && ../../bin/sim.test -test.v -test.run 'TestSeed$$' -seed $(SEED)
else
	cd test/sim && ../../bin/sim.test -test.short -test.timeout 90m -test.skip 'TestSeeds$$'
	cd test/sim && echo 0/2 $(if $(HALF),,1/2) | xargs -n 1 -P 2 ../../bin/sim.test -test.timeout 24h -test.v -test.run TestSeeds -seeds $(or $(SEEDS),1000) -share
endif

reference: ## write the pages of docs/reference from the code again, and copy examples/ into the guides
	$(GO) test -count=1 -vet=off -run TestScripts/table ./internal/topicconfig -rewrite
	$(GO) test -count=1 -vet=off -run TestReference ./cmd/tidewater ./server ./broker/kafka ./test/e2e/docs -rewrite

docs: ## the documentation as a site with search, bin/docs/index.html; checks all links; needs Python 3.11
	./deploy/site/build

freeze: ## write the data directory and the bucket of this version again, which all later builds must open
	$(GO) test -vet=off -count=1 -run 'TestFreeze$$' ./cmd/tidewater -freeze
	$(GO) test -vet=off -run TestFrozenData ./cmd/tidewater

fuzz: ## every fuzzer for TIME each (default 20s)
	./test/lint/fuzz $(or $(TIME),20s)

lint: ## gofmt, vet, staticcheck, the tree's own rules
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo 'gofmt: format the files above'; exit 1; }
	$(GO) vet -tags stores,kubernetes ./...
	$(GO) run honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK_VERSION) ./...
	$(GO) test -timeout 90m ./test/lint

bench: ## bench-hot-tier and bench-alone; the second runs even if the first fails (QUICK=1, BEFORE=binary; bench/README.md)
	$(MAKE) -k -j1 bench-hot-tier bench-alone

# The public address of releases. There is none yet.
DOWNLOAD_URL ?=

release: ## dist/: archives, SBOMs, Debian packages, image, chart, checksums, as the file VERSION says (PLATFORMS=linux/amd64 PARTS="archive deb")
	rm -rf dist
	GO="$(GO)" DOWNLOAD_URL="$(DOWNLOAD_URL)" ./deploy/release/build

clean: ## what make made
	rm -rf bin data dist

include test/suites.mk bench/benchmarks.mk

.PHONY: help build image demo test race sim long suites stress reference docs freeze fuzz lint bench release clean
