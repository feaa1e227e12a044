apiVersion: v2
name: tidewater
description: A Kafka broker whose topics are also Apache Iceberg tables
type: application
# `make release` sets both versions.
version: 0.0.0
appVersion: v0.0.0
# A broker's ID comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
