# The comparisons with other systems (README.md). The Makefile includes this file.

bench-kafka: build ## Tidewater beside Apache Kafka in one run, with ratios (QUICK=1, ONLY=produce,latency)
	$(GO) run ./bench kafka -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-lakehouse: build ## what tiering and tables cost, next to Kafka with its Iceberg sink (QUICK=1, ONLY=plain-10,json-10)
	$(GO) run ./bench lakehouse -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

bench-bucket: build ## cold reads, loss, promote and large restores next to their bounds (QUICK=1, ONLY=loss,failover)
	$(GO) run ./bench bucket -binary bin/tidewater $(if $(QUICK),-quick) $(if $(ONLY),-only $(ONLY))

.PHONY: bench-kafka bench-lakehouse bench-bucket
