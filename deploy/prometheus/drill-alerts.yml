# Alert rules for a scheduled restore drill. Load them only if you run one: TidewaterDrillMissing fires otherwise.
groups:
  - name: Tidewater restore drills
    rules:
      - alert: TidewaterDrillFailed
        expr: tidewater_drill_failures > 0
        labels: {severity: critical}
        annotations:
          summary: "The last restore drill of {{ $labels.bucket }} failed."
          runbook: docs/operations/alerts.md#tidewaterdrillfailed

      - alert: TidewaterDrillOverdue
        expr: time() - tidewater_drill_finished_timestamp_seconds > 12 * 3600
        labels: {severity: warning}
        annotations:
          summary: "No restore drill of {{ $labels.bucket }} has finished for 12 hours."
          runbook: docs/operations/alerts.md#tidewaterdrilloverdue

      - alert: TidewaterDrillMissing
        expr: absent(tidewater_drill_failures)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus has no result of a restore drill."
          runbook: docs/operations/alerts.md#tidewaterdrillmissing

      - alert: TidewaterDrillDataTooOld
        expr: tidewater_drill_data_age_seconds > 60
        labels: {severity: warning}
        annotations:
          summary: "A restore of {{ $labels.bucket }} would lack {{ $value | humanizeDuration }} of records."
          runbook: docs/operations/alerts.md#tidewaterdrilldatatooold

      - alert: TidewaterDrillTooSlow
        expr: tidewater_drill_recovery_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "A restore of {{ $labels.bucket }} took {{ $value | humanizeDuration }}."
          runbook: docs/operations/alerts.md#tidewaterdrilltooslow
