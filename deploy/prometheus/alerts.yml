# Alert rules for brokers and read replicas. Each runbook is the section of Tidewater's docs that says what to do.
#
# Scrape each cluster as a job of its own, with a name that begins with "tidewater". A read replica is a cluster of its own.
# Every broker reports the whole cluster as it sees it, so most rules take the highest value.
groups:
  - name: Tidewater cluster
    rules:
      - alert: TidewaterBrokerDown
        expr: up{job=~"tidewater.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape broker {{ $labels.instance }}."
          runbook: docs/operations/alerts.md#tidewaterbrokerdown

      - alert: TidewaterLostMajority
        expr: max by (job) (tidewater_partitions_lost_majority) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse writes, because a majority of their replicas is down."
          runbook: docs/operations/alerts.md#tidewaterlostmajority

      - alert: TidewaterPartitionsLeaderless
        expr: max by (job) (tidewater_partitions_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          runbook: docs/operations/alerts.md#tidewaterpartitionsleaderless

      - alert: TidewaterNoController
        expr: sum by (job) (tidewater_controller_leading) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} controllers instead of one."
          runbook: docs/operations/alerts.md#tidewaternocontroller

      - alert: TidewaterUnderReplicated
        expr: max by (job) (tidewater_partitions_under_replicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a replica."
          runbook: docs/operations/alerts.md#tidewaterunderreplicated

      - alert: TidewaterDiskFull
        expr: max by (job, instance, dir) (tidewater_data_dir_full) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.dir }} on {{ $labels.instance }} is full."
          runbook: docs/operations/alerts.md#tidewaterdiskfull

      - alert: TidewaterJournalFull
        expr: max by (job, instance, dir) (tidewater_data_dir_journal_full) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The journal in {{ $labels.dir }} on {{ $labels.instance }} accepts no records."
          runbook: docs/operations/alerts.md#tidewaterjournalfull

      - alert: TidewaterProblems
        expr: max by (job, kind) (tidewater_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A broker reports a problem of kind {{ $labels.kind }}."
          runbook: docs/operations/alerts.md#tidewaterproblems

      - alert: TidewaterCorruptSegments
        expr: max by (job, instance) (tidewater_segments_corrupt) > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} corrupt segments on {{ $labels.instance }} are not repaired."
          runbook: docs/operations/alerts.md#tidewatercorruptsegments

  - name: Tidewater bucket
    rules:
      - alert: TidewaterBucketLag
        expr: max by (job) (max_over_time(tidewater_bucket_lag_seconds[2m])) > 10
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The bucket has lacked records for {{ $value | humanizeDuration }}."
          runbook: docs/operations/alerts.md#tidewaterbucketlag

      - alert: TidewaterMetadataUnsaved
        expr: max by (job) (tidewater_metadata_unsaved_seconds) > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster's metadata has not reached the bucket for {{ $value | humanizeDuration }}."
          runbook: docs/operations/alerts.md#tidewatermetadataunsaved

      - alert: TidewaterFenced
        expr: max by (job) (tidewater_bucket_fenced) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster was restored elsewhere, and its tiered topics reject records."
          runbook: docs/operations/alerts.md#tidewaterfenced

      - alert: TidewaterBucketRequestsFailing
        expr: |-
          sum by (job, instance, error) (rate(tidewater_bucket_request_errors_total{operation!="delete"}[5m]))
            > on (job, instance) group_left 0.05 * sum by (job, instance) (rate(tidewater_bucket_requests_total[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 5% of the requests of {{ $labels.instance }} to the store fail: {{ $labels.error }}."
          runbook: docs/operations/alerts.md#tidewaterbucketrequestsfailing

      - alert: TidewaterBucketDamaged
        expr: max by (job, problem) (tidewater_bucket_check_findings{problem=~"missing|damaged"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects in the bucket are {{ $labels.problem }}."
          runbook: docs/operations/alerts.md#tidewaterbucketdamaged

      - alert: TidewaterBucketCheckOverdue
        expr: |-
          sum by (job) (tidewater_bucket_check_requests_total) > 0
            unless time() - max by (job) (tidewater_bucket_check_completed_timestamp_seconds) < 24 * 3600
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "The background check of the bucket has not completed for more than a day."
          runbook: docs/operations/alerts.md#tidewaterbucketcheckoverdue

  - name: Tidewater tables and consumers
    rules:
      - alert: TidewaterTableFailing
        expr: max by (job) (tidewater_tables_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tables get no new records."
          runbook: docs/operations/alerts.md#tidewatertablefailing

      - alert: TidewaterTableDeviates
        expr: max by (job) (tidewater_tables_deviating) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tables with one row per key differ from their sources."
          runbook: docs/operations/alerts.md#tidewatertabledeviates

      - alert: TidewaterTableBehind
        expr: max by (job) (tidewater_table_behind_seconds) > 60
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A table does not keep up with its topic."
          runbook: docs/operations/alerts.md#tidewatertablebehind

      - alert: TidewaterLinkNotCopying
        expr: max by (job, link) (tidewater_link_topics{state=~"paused|stopped"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} has paused or stopped topics."
          runbook: docs/operations/alerts.md#tidewaterlinknotcopying

      - alert: TidewaterLinkBehind
        expr: max by (job, link) (tidewater_link_lag_records) > 100000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} is far behind its source."
          runbook: docs/operations/alerts.md#tidewaterlinkbehind

      - alert: TidewaterTransformStopped
        expr: max by (job, transform) (tidewater_transform_stopped) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Transform {{ $labels.transform }} has stopped."
          runbook: docs/operations/alerts.md#tidewatertransformstopped

      - alert: TidewaterTransformBehind
        expr: max by (job, transform) (tidewater_transform_behind_seconds) > 60
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Transform {{ $labels.transform }} does not keep up with its input."
          runbook: docs/operations/alerts.md#tidewatertransformbehind

      - alert: TidewaterGroupLag
        expr: max by (job, group, topic) (tidewater_group_lag_records) > 100000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is far behind in topic {{ $labels.topic }}."
          runbook: docs/operations/alerts.md#tidewatergrouplag

      - alert: TidewaterGroupsAhead
        expr: sum by (job) (tidewater_group_offsets_ahead) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} committed offsets are beyond the end of their log."
          runbook: docs/operations/alerts.md#tidewatergroupsahead

  - name: Tidewater read replicas
    rules:
      - alert: TidewaterReplicaLag
        expr: max by (job, topic) (tidewater_replica_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The read replica has lacked records of {{ $labels.topic }} for {{ $value | humanizeDuration }}."
          runbook: docs/operations/alerts.md#tidewaterreplicalag
