# Prometheus for the brokers of docker-compose.yml. For your own cluster, change the targets; the usual port is 9644.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml
  # - drill-alerts.yml   # if you run a scheduled restore drill

# One job for each cluster, with a name that begins with "tidewater". A read replica is a cluster of its own.
scrape_configs:
  - job_name: tidewater
    static_configs:
      - targets: ["broker-1:9644", "broker-2:9645", "broker-3:9646"]
