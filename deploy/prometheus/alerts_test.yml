# For 'promtool test rules'. Each alert has two cases: it is silent with healthy values, and it fires with bad ones, but not
# before its time.
rule_files: [alerts.yml, drill-alerts.yml]
evaluation_interval: 1m
tests:
  - name: TidewaterBrokerDown is silent
    interval: 1m
    input_series:
      - {series: 'up{job="tidewater",instance="a"}', values: '1+0x10'}
    alert_rule_test:
      - {alertname: TidewaterBrokerDown, eval_time: 10m}
  - name: TidewaterBrokerDown fires
    interval: 1m
    input_series:
      - {series: 'up{job="tidewater",instance="a"}', values: '0+0x10'}
    alert_rule_test:
      - {alertname: TidewaterBrokerDown, eval_time: 4m}
      - alertname: TidewaterBrokerDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: tidewater, instance: a, severity: warning}
            exp_annotations:
              summary: "Prometheus cannot scrape broker a."
              runbook: docs/operations/alerts.md#tidewaterbrokerdown

  - name: TidewaterLostMajority is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_partitions_lost_majority{job="tidewater",instance="a"}', values: '0+0x6'}
      - {series: 'tidewater_partitions_lost_majority{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterLostMajority, eval_time: 6m}
  - name: TidewaterLostMajority fires
    interval: 1m
    input_series:
      - {series: 'tidewater_partitions_lost_majority{job="tidewater",instance="a"}', values: '1+0x6'}
      - {series: 'tidewater_partitions_lost_majority{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterLostMajority, eval_time: 0m}
      - alertname: TidewaterLostMajority
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "1 partitions refuse writes, because a majority of their replicas is down."
              runbook: docs/operations/alerts.md#tidewaterlostmajority

  - name: TidewaterPartitionsLeaderless is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_partitions_leaderless{job="tidewater",instance="a"}', values: '0+0x6'}
      - {series: 'tidewater_partitions_leaderless{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterPartitionsLeaderless, eval_time: 6m}
  - name: TidewaterPartitionsLeaderless fires
    interval: 1m
    input_series:
      - {series: 'tidewater_partitions_leaderless{job="tidewater",instance="a"}', values: '1+0x6'}
      - {series: 'tidewater_partitions_leaderless{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterPartitionsLeaderless, eval_time: 0m}
      - alertname: TidewaterPartitionsLeaderless
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "1 partitions have no leader."
              runbook: docs/operations/alerts.md#tidewaterpartitionsleaderless

  - name: TidewaterNoController is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_controller_leading{job="tidewater",instance="a"}', values: '1+0x6'}
      - {series: 'tidewater_controller_leading{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterNoController, eval_time: 6m}
  - name: TidewaterNoController fires
    interval: 1m
    input_series:
      - {series: 'tidewater_controller_leading{job="tidewater",instance="a"}', values: '0+0x6'}
      - {series: 'tidewater_controller_leading{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterNoController, eval_time: 0m}
      - alertname: TidewaterNoController
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "The cluster has 0 controllers instead of one."
              runbook: docs/operations/alerts.md#tidewaternocontroller

  - name: TidewaterUnderReplicated is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_partitions_under_replicated{job="tidewater",instance="a"}', values: '0+0x20'}
      - {series: 'tidewater_partitions_under_replicated{job="tidewater",instance="b"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterUnderReplicated, eval_time: 20m}
  - name: TidewaterUnderReplicated fires
    interval: 1m
    input_series:
      - {series: 'tidewater_partitions_under_replicated{job="tidewater",instance="a"}', values: '1+0x20'}
      - {series: 'tidewater_partitions_under_replicated{job="tidewater",instance="b"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterUnderReplicated, eval_time: 14m}
      - alertname: TidewaterUnderReplicated
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning}
            exp_annotations:
              summary: "1 partitions lack a replica."
              runbook: docs/operations/alerts.md#tidewaterunderreplicated

  - name: TidewaterDiskFull is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_data_dir_full{job="tidewater",instance="a",dir="/data"}', values: '0+0x6'}
      - {series: 'tidewater_data_dir_full{job="tidewater",instance="b",dir="/data"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterDiskFull, eval_time: 6m}
  - name: TidewaterDiskFull fires
    interval: 1m
    input_series:
      - {series: 'tidewater_data_dir_full{job="tidewater",instance="a",dir="/data"}', values: '1+0x6'}
      - {series: 'tidewater_data_dir_full{job="tidewater",instance="b",dir="/data"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterDiskFull, eval_time: 0m}
      - alertname: TidewaterDiskFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, instance: a, dir: "/data", severity: critical}
            exp_annotations:
              summary: "The disk of /data on a is full."
              runbook: docs/operations/alerts.md#tidewaterdiskfull

  - name: TidewaterJournalFull is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_data_dir_journal_full{job="tidewater",instance="a",dir="/data"}', values: '0+0x6'}
      - {series: 'tidewater_data_dir_journal_full{job="tidewater",instance="b",dir="/data"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterJournalFull, eval_time: 6m}
  - name: TidewaterJournalFull fires
    interval: 1m
    input_series:
      - {series: 'tidewater_data_dir_journal_full{job="tidewater",instance="a",dir="/data"}', values: '1+0x6'}
      - {series: 'tidewater_data_dir_journal_full{job="tidewater",instance="b",dir="/data"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterJournalFull, eval_time: 0m}
      - alertname: TidewaterJournalFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, instance: a, dir: "/data", severity: critical}
            exp_annotations:
              summary: "The journal in /data on a accepts no records."
              runbook: docs/operations/alerts.md#tidewaterjournalfull

  - name: TidewaterProblems is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_problems{job="tidewater",instance="a",kind="disk"}', values: '0+0x10'}
      - {series: 'tidewater_problems{job="tidewater",instance="b",kind="disk"}', values: '0+0x10'}
    alert_rule_test:
      - {alertname: TidewaterProblems, eval_time: 10m}
  - name: TidewaterProblems fires
    interval: 1m
    input_series:
      - {series: 'tidewater_problems{job="tidewater",instance="a",kind="disk"}', values: '1+0x10'}
      - {series: 'tidewater_problems{job="tidewater",instance="b",kind="disk"}', values: '0+0x10'}
    alert_rule_test:
      - {alertname: TidewaterProblems, eval_time: 4m}
      - alertname: TidewaterProblems
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: tidewater, kind: disk, severity: warning}
            exp_annotations:
              summary: "A broker reports a problem of kind disk."
              runbook: docs/operations/alerts.md#tidewaterproblems

  - name: TidewaterCorruptSegments is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_segments_corrupt{job="tidewater",instance="a"}', values: '0+0x65'}
      - {series: 'tidewater_segments_corrupt{job="tidewater",instance="b"}', values: '0+0x65'}
    alert_rule_test:
      - {alertname: TidewaterCorruptSegments, eval_time: 65m}
  - name: TidewaterCorruptSegments fires
    interval: 1m
    input_series:
      - {series: 'tidewater_segments_corrupt{job="tidewater",instance="a"}', values: '1+0x65'}
      - {series: 'tidewater_segments_corrupt{job="tidewater",instance="b"}', values: '0+0x65'}
    alert_rule_test:
      - {alertname: TidewaterCorruptSegments, eval_time: 59m}
      - alertname: TidewaterCorruptSegments
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: tidewater, instance: a, severity: critical}
            exp_annotations:
              summary: "1 corrupt segments on a are not repaired."
              runbook: docs/operations/alerts.md#tidewatercorruptsegments

  - name: TidewaterBucketLag is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_lag_seconds{job="tidewater",instance="a"}', values: '2+0x10'}
      - {series: 'tidewater_bucket_lag_seconds{job="tidewater",instance="b"}', values: '2+0x10'}
    alert_rule_test:
      - {alertname: TidewaterBucketLag, eval_time: 10m}
  - name: TidewaterBucketLag fires
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_lag_seconds{job="tidewater",instance="a"}', values: '15 1 15 1 15 1 15 1 15 1 15'}
      - {series: 'tidewater_bucket_lag_seconds{job="tidewater",instance="b"}', values: '2+0x10'}
    alert_rule_test:
      - {alertname: TidewaterBucketLag, eval_time: 2m}
      - alertname: TidewaterBucketLag
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "The bucket has lacked records for 15s."
              runbook: docs/operations/alerts.md#tidewaterbucketlag

  - name: TidewaterMetadataUnsaved is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_metadata_unsaved_seconds{job="tidewater",instance="a"}', values: '0+0x6'}
      - {series: 'tidewater_metadata_unsaved_seconds{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterMetadataUnsaved, eval_time: 6m}
  - name: TidewaterMetadataUnsaved fires
    interval: 1m
    input_series:
      - {series: 'tidewater_metadata_unsaved_seconds{job="tidewater",instance="a"}', values: '90+0x6'}
      - {series: 'tidewater_metadata_unsaved_seconds{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterMetadataUnsaved, eval_time: 0m}
      - alertname: TidewaterMetadataUnsaved
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "The cluster's metadata has not reached the bucket for 1m 30s."
              runbook: docs/operations/alerts.md#tidewatermetadataunsaved

  - name: TidewaterFenced is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_fenced{job="tidewater",instance="a"}', values: '0+0x6'}
      - {series: 'tidewater_bucket_fenced{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterFenced, eval_time: 6m}
  - name: TidewaterFenced fires
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_fenced{job="tidewater",instance="a"}', values: '1+0x6'}
      - {series: 'tidewater_bucket_fenced{job="tidewater",instance="b"}', values: '0+0x6'}
    alert_rule_test:
      - {alertname: TidewaterFenced, eval_time: 0m}
      - alertname: TidewaterFenced
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "The cluster was restored elsewhere, and its tiered topics reject records."
              runbook: docs/operations/alerts.md#tidewaterfenced

  - name: TidewaterBucketRequestsFailing is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_requests_total{job="tidewater",instance="a",operation="put"}', values: '0+100x15'}
      - {series: 'tidewater_bucket_request_errors_total{job="tidewater",instance="a",operation="put",error="denied"}', values: '0+1x15'}
      - {series: 'tidewater_bucket_request_errors_total{job="tidewater",instance="a",operation="delete",error="denied"}', values: '0+50x15'}
    alert_rule_test:
      - {alertname: TidewaterBucketRequestsFailing, eval_time: 15m}
  - name: TidewaterBucketRequestsFailing fires
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_requests_total{job="tidewater",instance="a",operation="put"}', values: '0+100x15'}
      - {series: 'tidewater_bucket_request_errors_total{job="tidewater",instance="a",operation="put",error="denied"}', values: '0+10x15'}
      - {series: 'tidewater_bucket_request_errors_total{job="tidewater",instance="a",operation="delete",error="denied"}', values: '0+0x15'}
    alert_rule_test:
      - {alertname: TidewaterBucketRequestsFailing, eval_time: 9m}
      - alertname: TidewaterBucketRequestsFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: tidewater, instance: a, error: denied, severity: warning}
            exp_annotations:
              summary: "More than 5% of the requests of a to the store fail: denied."
              runbook: docs/operations/alerts.md#tidewaterbucketrequestsfailing

  - name: TidewaterBucketDamaged is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_check_findings{job="tidewater",instance="a",problem="missing"}', values: '0+0x6'}
      - {series: 'tidewater_bucket_check_findings{job="tidewater",instance="a",problem="orphaned"}', values: '5+0x6'}
    alert_rule_test:
      - {alertname: TidewaterBucketDamaged, eval_time: 6m}
  - name: TidewaterBucketDamaged fires
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_check_findings{job="tidewater",instance="a",problem="missing"}', values: '1+0x6'}
      - {series: 'tidewater_bucket_check_findings{job="tidewater",instance="a",problem="orphaned"}', values: '5+0x6'}
    alert_rule_test:
      - {alertname: TidewaterBucketDamaged, eval_time: 0m}
      - alertname: TidewaterBucketDamaged
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidewater, problem: missing, severity: critical}
            exp_annotations:
              summary: "1 objects in the bucket are missing."
              runbook: docs/operations/alerts.md#tidewaterbucketdamaged

  - name: TidewaterBucketCheckOverdue is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_check_requests_total{job="tidewater",instance="a"}', values: '9+0x1445'}
      - {series: 'tidewater_bucket_check_completed_timestamp_seconds{job="tidewater",instance="a"}', values: '0+60x1445'}
    alert_rule_test:
      - {alertname: TidewaterBucketCheckOverdue, eval_time: 1445m}
  - name: TidewaterBucketCheckOverdue fires
    interval: 1m
    input_series:
      - {series: 'tidewater_bucket_check_requests_total{job="tidewater",instance="a"}', values: '9+0x1445'}
      - {series: 'tidewater_bucket_check_completed_timestamp_seconds{job="tidewater",instance="a"}', values: '-90000+0x1445'}
    alert_rule_test:
      - {alertname: TidewaterBucketCheckOverdue, eval_time: 1439m}
      - alertname: TidewaterBucketCheckOverdue
        eval_time: 1445m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning}
            exp_annotations:
              summary: "The background check of the bucket has not completed for more than a day."
              runbook: docs/operations/alerts.md#tidewaterbucketcheckoverdue

  - name: TidewaterTableFailing is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_tables_failing{job="tidewater",instance="a"}', values: '0+0x20'}
      - {series: 'tidewater_tables_failing{job="tidewater",instance="b"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTableFailing, eval_time: 20m}
  - name: TidewaterTableFailing fires
    interval: 1m
    input_series:
      - {series: 'tidewater_tables_failing{job="tidewater",instance="a"}', values: '1+0x20'}
      - {series: 'tidewater_tables_failing{job="tidewater",instance="b"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTableFailing, eval_time: 14m}
      - alertname: TidewaterTableFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning}
            exp_annotations:
              summary: "1 tables get no new records."
              runbook: docs/operations/alerts.md#tidewatertablefailing

  - name: TidewaterTableDeviates is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_tables_deviating{job="tidewater",instance="a"}', values: '0+0x20'}
      - {series: 'tidewater_tables_deviating{job="tidewater",instance="b"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTableDeviates, eval_time: 20m}
  - name: TidewaterTableDeviates fires
    interval: 1m
    input_series:
      - {series: 'tidewater_tables_deviating{job="tidewater",instance="a"}', values: '1+0x20'}
      - {series: 'tidewater_tables_deviating{job="tidewater",instance="b"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTableDeviates, eval_time: 14m}
      - alertname: TidewaterTableDeviates
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning}
            exp_annotations:
              summary: "1 tables with one row per key differ from their sources."
              runbook: docs/operations/alerts.md#tidewatertabledeviates

  - name: TidewaterTableBehind is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_table_behind_seconds{job="tidewater",instance="a",topic="t"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTableBehind, eval_time: 20m}
  - name: TidewaterTableBehind fires
    interval: 1m
    input_series:
      - {series: 'tidewater_table_behind_seconds{job="tidewater",instance="a",topic="t"}', values: '0+60x20'}
    alert_rule_test:
      - {alertname: TidewaterTableBehind, eval_time: 14m}
      - alertname: TidewaterTableBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning}
            exp_annotations:
              summary: "A table does not keep up with its topic."
              runbook: docs/operations/alerts.md#tidewatertablebehind

  - name: TidewaterLinkNotCopying is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_link_topics{job="tidewater",instance="a",link="old",state="cut-over"}', values: '3+0x70'}
    alert_rule_test:
      - {alertname: TidewaterLinkNotCopying, eval_time: 61m}
  - name: TidewaterLinkNotCopying fires
    interval: 1m
    input_series:
      - {series: 'tidewater_link_topics{job="tidewater",instance="a",link="old",state="paused"}', values: '3+0x70'}
    alert_rule_test:
      - {alertname: TidewaterLinkNotCopying, eval_time: 59m}
      - alertname: TidewaterLinkNotCopying
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning, link: old}
            exp_annotations:
              summary: "Link old has paused or stopped topics."
              runbook: docs/operations/alerts.md#tidewaterlinknotcopying

  - name: TidewaterLinkBehind is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_link_lag_records{job="tidewater",instance="a",link="old"}', values: '500+0x20'}
    alert_rule_test:
      - {alertname: TidewaterLinkBehind, eval_time: 16m}
  - name: TidewaterLinkBehind fires
    interval: 1m
    input_series:
      - {series: 'tidewater_link_lag_records{job="tidewater",instance="a",link="old"}', values: '200000+0x20'}
    alert_rule_test:
      - {alertname: TidewaterLinkBehind, eval_time: 14m}
      - alertname: TidewaterLinkBehind
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning, link: old}
            exp_annotations:
              summary: "Link old is far behind its source."
              runbook: docs/operations/alerts.md#tidewaterlinkbehind

  - name: TidewaterTransformStopped is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_transform_stopped{job="tidewater",instance="a",transform="clean"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTransformStopped, eval_time: 20m}
  - name: TidewaterTransformStopped fires
    interval: 1m
    input_series:
      - {series: 'tidewater_transform_stopped{job="tidewater",instance="a",transform="clean"}', values: '1+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTransformStopped, eval_time: 0m}
      - alertname: TidewaterTransformStopped
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning, transform: clean}
            exp_annotations:
              summary: "Transform clean has stopped."
              runbook: docs/operations/alerts.md#tidewatertransformstopped

  - name: TidewaterTransformBehind is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_transform_behind_seconds{job="tidewater",instance="a",transform="clean"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterTransformBehind, eval_time: 20m}
  - name: TidewaterTransformBehind fires
    interval: 1m
    input_series:
      - {series: 'tidewater_transform_behind_seconds{job="tidewater",instance="a",transform="clean"}', values: '0+60x20'}
    alert_rule_test:
      - {alertname: TidewaterTransformBehind, eval_time: 14m}
      - alertname: TidewaterTransformBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: warning, transform: clean}
            exp_annotations:
              summary: "Transform clean does not keep up with its input."
              runbook: docs/operations/alerts.md#tidewatertransformbehind

  - name: TidewaterGroupLag is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_group_lag_records{job="tidewater",instance="a",group="billing",topic="orders"}', values: '500+0x20'}
      - {series: 'tidewater_group_lag_records{job="tidewater",instance="b",group="billing",topic="orders"}', values: '500+0x20'}
    alert_rule_test:
      - {alertname: TidewaterGroupLag, eval_time: 20m}
  - name: TidewaterGroupLag fires
    interval: 1m
    input_series:
      - {series: 'tidewater_group_lag_records{job="tidewater",instance="a",group="billing",topic="orders"}', values: '200000+0x20'}
      - {series: 'tidewater_group_lag_records{job="tidewater",instance="b",group="billing",topic="orders"}', values: '500+0x20'}
    alert_rule_test:
      - {alertname: TidewaterGroupLag, eval_time: 14m}
      - alertname: TidewaterGroupLag
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: tidewater, group: billing, topic: orders, severity: warning}
            exp_annotations:
              summary: "Group billing is far behind in topic orders."
              runbook: docs/operations/alerts.md#tidewatergrouplag

  - name: TidewaterGroupsAhead is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_group_offsets_ahead{job="tidewater",instance="a"}', values: '0+0x10'}
      - {series: 'tidewater_group_offsets_ahead{job="tidewater",instance="b"}', values: '0+0x10'}
    alert_rule_test:
      - {alertname: TidewaterGroupsAhead, eval_time: 10m}
  - name: TidewaterGroupsAhead fires
    interval: 1m
    input_series:
      - {series: 'tidewater_group_offsets_ahead{job="tidewater",instance="a"}', values: '1+0x10'}
      - {series: 'tidewater_group_offsets_ahead{job="tidewater",instance="b"}', values: '0+0x10'}
    alert_rule_test:
      - {alertname: TidewaterGroupsAhead, eval_time: 4m}
      - alertname: TidewaterGroupsAhead
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: tidewater, severity: critical}
            exp_annotations:
              summary: "1 committed offsets are beyond the end of their log."
              runbook: docs/operations/alerts.md#tidewatergroupsahead

  - name: TidewaterReplicaLag is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_replica_lag_seconds{job="tidewater",instance="a",topic="orders",partition="0"}', values: '1+0x10'}
      - {series: 'tidewater_replica_lag_seconds{job="tidewater",instance="b",topic="orders",partition="0"}', values: '1+0x10'}
    alert_rule_test:
      - {alertname: TidewaterReplicaLag, eval_time: 10m}
  - name: TidewaterReplicaLag fires
    interval: 1m
    input_series:
      - {series: 'tidewater_replica_lag_seconds{job="tidewater",instance="a",topic="orders",partition="0"}', values: '90+0x10'}
      - {series: 'tidewater_replica_lag_seconds{job="tidewater",instance="b",topic="orders",partition="0"}', values: '1+0x10'}
    alert_rule_test:
      - {alertname: TidewaterReplicaLag, eval_time: 4m}
      - alertname: TidewaterReplicaLag
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: tidewater, topic: orders, severity: warning}
            exp_annotations:
              summary: "The read replica has lacked records of orders for 1m 30s."
              runbook: docs/operations/alerts.md#tidewaterreplicalag

  - name: TidewaterDrillFailed is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_failures{bucket="s3://logs"}', values: '0+0x5'}
    alert_rule_test:
      - {alertname: TidewaterDrillFailed, eval_time: 5m}
  - name: TidewaterDrillFailed fires
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_failures{bucket="s3://logs"}', values: '1+0x5'}
    alert_rule_test:
      - alertname: TidewaterDrillFailed
        eval_time: 5m
        exp_alerts:
          - exp_labels: {bucket: "s3://logs", severity: critical}
            exp_annotations:
              summary: "The last restore drill of s3://logs failed."
              runbook: docs/operations/alerts.md#tidewaterdrillfailed

  - name: TidewaterDrillOverdue is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_finished_timestamp_seconds{bucket="s3://logs"}', values: '0+0x5'}
    alert_rule_test:
      - {alertname: TidewaterDrillOverdue, eval_time: 5m}
  - name: TidewaterDrillOverdue fires
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_finished_timestamp_seconds{bucket="s3://logs"}', values: '-50000+0x5'}
    alert_rule_test:
      - alertname: TidewaterDrillOverdue
        eval_time: 5m
        exp_alerts:
          - exp_labels: {bucket: "s3://logs", severity: warning}
            exp_annotations:
              summary: "No restore drill of s3://logs has finished for 12 hours."
              runbook: docs/operations/alerts.md#tidewaterdrilloverdue

  - name: TidewaterDrillMissing is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_failures{bucket="s3://logs"}', values: '0+0x20'}
    alert_rule_test:
      - {alertname: TidewaterDrillMissing, eval_time: 20m}
  - name: TidewaterDrillMissing fires
    interval: 1m
    input_series: []
    alert_rule_test:
      - {alertname: TidewaterDrillMissing, eval_time: 14m}
      - alertname: TidewaterDrillMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Prometheus has no result of a restore drill."
              runbook: docs/operations/alerts.md#tidewaterdrillmissing

  - name: TidewaterDrillDataTooOld is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_data_age_seconds{bucket="s3://logs"}', values: '2+0x5'}
    alert_rule_test:
      - {alertname: TidewaterDrillDataTooOld, eval_time: 5m}
  - name: TidewaterDrillDataTooOld fires
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_data_age_seconds{bucket="s3://logs"}', values: '90+0x5'}
    alert_rule_test:
      - alertname: TidewaterDrillDataTooOld
        eval_time: 5m
        exp_alerts:
          - exp_labels: {bucket: "s3://logs", severity: warning}
            exp_annotations:
              summary: "A restore of s3://logs would lack 1m 30s of records."
              runbook: docs/operations/alerts.md#tidewaterdrilldatatooold

  - name: TidewaterDrillTooSlow is silent
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_recovery_seconds{bucket="s3://logs"}', values: '30+0x5'}
    alert_rule_test:
      - {alertname: TidewaterDrillTooSlow, eval_time: 5m}
  - name: TidewaterDrillTooSlow fires
    interval: 1m
    input_series:
      - {series: 'tidewater_drill_recovery_seconds{bucket="s3://logs"}', values: '900+0x5'}
    alert_rule_test:
      - alertname: TidewaterDrillTooSlow
        eval_time: 5m
        exp_alerts:
          - exp_labels: {bucket: "s3://logs", severity: warning}
            exp_annotations:
              summary: "A restore of s3://logs took 15m 0s."
              runbook: docs/operations/alerts.md#tidewaterdrilltooslow
