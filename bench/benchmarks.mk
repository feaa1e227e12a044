# The benchmarks (README.md). The Makefile includes this file.

bench-alone: build ## what Tidewater does alone: produce, fetch, start, restore and more (QUICK=1, ONLY=idle,cold)
	$(GO) run ./bench -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-kafka: build ## Tidewater beside Apache Kafka in one run, with ratios (QUICK=1, ONLY=produce,latency)
	$(GO) run ./bench kafka -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-lakehouse: build ## what tiering and tables cost, next to Kafka with its Iceberg sink (QUICK=1, ONLY=plain-10,json-10)
	$(GO) run ./bench lakehouse -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-table-latency: build ## the p99 at 50 MB/s with a table, as a multiple of that without one (QUICK=1)
	$(GO) run ./bench lakehouse -binary bin/tidewater $(if $(QUICK),-quick) -idle-store -seconds 20 \
		-only tiered-50-memory,key_value-50-memory,tiered-json-50-memory,auto-50-memory -out bench/results/$(shell date -u +%F)-table-latency

bench-bucket: build ## cold reads, loss, promote and large restores next to their bounds (QUICK=1, ONLY=loss,failover)
	$(GO) run ./bench bucket -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-shapes: build ## loss, history, tables and cost on the far store, for 1 to 3,000 partitions (ONLY=500x5,long)
	$(GO) run ./bench shapes -binary bin/tidewater $(if $(ONLY),-only $(ONLY))

bench-link: build ## a link from Apache Kafka: CPU next to MirrorMaker 2, lag, pause of a cutover, idle cost (QUICK=1, ONLY=copy,idle)
	$(GO) run ./bench link -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-build: ## the CPU time of a first build (BEFORE=commit prints the ratio to that one)
	GO="$(GO)" ./bench/first-build $(BEFORE)

comma := ,
TURNS = $(GO) run ./bench turns $(if $(QUICK),-runs 1) -out bench/results/$(shell date -u +%F)
bench-hot-tier: build ## produce next to Apache Kafka, as medians of three runs; with BEFORE=binary also latency, failover, loss and lag next to that
	$(TURNS)-produce -- kafka $(if $(QUICK),-quick) -brokers tidewater,kafka -only produce-16,produce-1000-128
	$(if $(BEFORE),$(TURNS)-latency -before $(BEFORE) -- kafka $(if $(QUICK),-quick) -brokers tidewater -only latency-10-0$(comma)latency-50-5$(comma)three-latency-50-5$(comma)three-failover)
	$(if $(BEFORE),$(TURNS)-loss -before $(BEFORE) -- bucket $(if $(QUICK),-quick) -only loss)
	$(if $(BEFORE),$(TURNS)-lag -before $(BEFORE) -- $(if $(QUICK),-quick) -only lag)

.PHONY: bench-alone bench-build bench-hot-tier bench-kafka bench-lakehouse bench-link bench-bucket bench-shapes bench-table-latency
