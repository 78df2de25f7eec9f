# Alert rules for Prometheus. The rules assume that all series come from one Ratchet cluster.
# If you have several clusters, copy the group for each cluster, and add a label selector to its expressions.
# Rules about a time accept the metric's name with and without `_seconds`, because OpenTelemetry's PrometheusExporter
# does not add that suffix.
# Each `runbook_url` names a page of the installed package. To get links that a browser opens, replace
# `node_modules/nestjs-ratchet` with the address at which your team reads the manual.
groups:
  - name: ratchet
    rules:
      # A job with limits counts as due only while its limits would let it start. Jobs that wait for a limit, a signal,
      # a time or a batch do not trigger this alert.
      - alert: RatchetJobsWaiting
        expr: max by (ratchet_instance, lane) (ratchet_backlog_oldest_age_seconds or ratchet_backlog_oldest_age) > 300
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}The oldest due job in lane {{ $labels.lane }} has been waiting for {{ $value | humanizeDuration }}.'
          description: 'Run `npx nestjs-ratchet diagnose`. If it finds no problem, raise `concurrency` or add worker nodes.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#backlog_old'

      - alert: RatchetNoWorker
        expr: (group by (ratchet_instance) (ratchet_backlog_reporter) unless group by (ratchet_instance) (ratchet_slots > 0)) or absent(ratchet_slots > 0 or ratchet_backlog_reporter)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Prometheus receives no metrics from any worker node.'
          description: 'Start a worker. If a worker is already running, check that Prometheus can scrape it.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#no_node'

      - alert: RatchetLaneBlocked
        expr: ratchet_lane_blocked > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Lane {{ $labels.lane }} has due jobs, but no slot on {{ $labels.instance }} is becoming free.'
          description: 'Run `npx nestjs-ratchet diagnose`. If the running jobs hang, restart the node. If they are only slow, raise `concurrency`.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#lane_blocked'

      - alert: RatchetHeartbeatLate
        expr: (ratchet_heartbeat_age_seconds or ratchet_heartbeat_age) > (ratchet_heartbeat_grace_seconds or ratchet_heartbeat_grace)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}{{ $labels.instance }} has stopped claiming jobs, because the database does not acknowledge its heartbeats.'
          description: 'Check the connection from that node to the database.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#node_silent'

      - alert: RatchetJobsUnsaved
        expr: increase(ratchet_jobs_unsaved_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}{{ $labels.instance }} could not save buffered jobs, so these jobs are lost.'
          description: 'See the log of that process for the cause, and enqueue the jobs again.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#ratchetjobsunsaved'

      - alert: RatchetKeyUnavailable
        expr: ratchet_encryption_key_problems > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}{{ $labels.instance }} cannot use an encryption key, so it delays the jobs that need the key, and may reject enqueues.'
          description: 'Run `npx nestjs-ratchet diagnose`, or read the log of that process. Add the missing key, or restore the access to the KMS.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#key_unavailable'

      - alert: RatchetStepsChanged
        expr: max by (ratchet_instance, name, step) (ratchet_steps_changed) > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Jobs named {{ $labels.name }} are held, because their handler does not reach the recorded step "{{ $labels.step }}". They fail after 24 hours.'
          description: 'Roll the deploy back or restore the step, and the jobs continue by themselves. Run `npx nestjs-ratchet diagnose` to see the jobs. To end a job instead, use the command `cancel`, or `abandon` to skip its undo.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#steps_changed'

      - alert: RatchetHandlersHung
        expr: ratchet_executions_hung > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Handlers in lane {{ $labels.lane }} on {{ $labels.instance }} are still running after a timeout or cancel, and occupy slots.'
          description: 'Run `npx nestjs-ratchet diagnose` to see which handlers hang. Restart the node, and make the handlers stop when `ctx.signal` is aborted.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#hung_jobs'

      - alert: RatchetJobStuck
        expr: ratchet_executions_stuck > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}A job in lane {{ $labels.lane }} on {{ $labels.instance }} has shown no progress for an hour, or makes its schedule skip runs.'
          description: 'Run `npx nestjs-ratchet diagnose` to see the job. If the job hangs, restart the node, and give the job a `timeout`.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#job_stuck'

      - alert: RatchetDeadLetterGrows
        expr: sum by (ratchet_instance, name) (increase(ratchet_jobs_dead_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Jobs named {{ $labels.name }} failed permanently and moved to the dead letter.'
          description: 'Run `npx nestjs-ratchet jobs --errors` to see the errors. Fix the cause, and then run the jobs again with the `redrive` command.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#jobs_failed'

      - alert: RatchetManyFailures
        expr: sum by (ratchet_instance, name) (rate(ratchet_executions_ended_total{outcome=~"retried|failed"}[5m])) / sum by (ratchet_instance, name) (rate(ratchet_executions_ended_total{outcome!~"waited|undoing|undone"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}{{ $value | humanizePercentage }} of the executions of job {{ $labels.name }} are failing.'
          description: 'Run `npx nestjs-ratchet jobs --name NAME` to list the jobs, and `npx nestjs-ratchet explain ID` to see why a job failed.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#ratchetmanyfailures'

      - alert: RatchetServiceDown
        expr: sum by (ratchet_instance, name) (increase(ratchet_executions_outages_total[15m])) > 0 unless sum by (ratchet_instance, name) (increase(ratchet_executions_ended_total{outcome="succeeded"}[15m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Jobs named {{ $labels.name }} keep being snoozed because a service that they call is down. None of them succeeds.'
          description: 'Run `npx nestjs-ratchet jobs --name NAME` to list the jobs, and `npx nestjs-ratchet explain ID` to see the error. After 24 hours of outage, each further error uses a retry.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#ratchetservicedown'

      - alert: RatchetLimitPaused
        expr: max by (ratchet_instance, limit) (ratchet_limit_jobs{state="waiting"}) > 0 and max by (ratchet_instance, limit) (ratchet_limit_paused) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Limit {{ $labels.limit }} is still paused. Jobs waiting for it: {{ $value | humanize }}.'
          description: 'Resume the limit with `npx nestjs-ratchet resume-limit NAME`. If the pause is planned, silence this alert.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#limit_paused'

      # A job does not count as waiting while it is the trial, so the rule looks back for a few minutes.
      - alert: RatchetBreakerOpen
        expr: max by (ratchet_instance, limit) (ratchet_limit_open_breakers) > 0 and max by (ratchet_instance, limit) (max_over_time(ratchet_limit_jobs{state="waiting"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}A circuit breaker of limit {{ $labels.limit }} is still open, and jobs are waiting for the limit.'
          description: 'Run `npx nestjs-ratchet diagnose`, and check the service that the jobs call. The breaker closes when a trial job succeeds. Do not redrive failed jobs before that.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#breaker_open'

      - alert: RatchetCrashes
        expr: sum by (ratchet_instance) (increase(ratchet_crashes_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}A node died while it was running jobs.'
          description: 'Check whether the process was killed because it ran out of memory, or because your platform allows less time for shutdown than `drainTimeout`.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#node_crashed'

      - alert: RatchetSchedulesMissed
        expr: sum by (ratchet_instance) (increase(ratchet_schedule_occurrences_total{outcome="missed"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Recurring schedules have missed occurrences.'
          description: 'Run `npx nestjs-ratchet schedules` to list the schedules, and `npx nestjs-ratchet schedules ID` to see the occurrences of a schedule.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#ratchetschedulesmissed'

      - alert: RatchetEventLoopStalls
        expr: (ratchet_event_loop_lag_seconds or ratchet_event_loop_lag) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}The event loop of {{ $labels.instance }} is repeatedly blocked for more than 1 second.'
          description: 'Move CPU-heavy work to a worker thread.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#node_stalled'

      - alert: RatchetDatabaseErrors
        expr: sum by (ratchet_instance, kind) (rate(ratchet_database_errors_total{kind=~"unavailable|unknown|fatal"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Database requests keep failing with errors of the kind "{{ $labels.kind }}".'
          description: 'See the logs of the nodes for the error and how to fix it.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#node_failing'

      - alert: RatchetDatabaseSlow
        expr: histogram_quantile(0.95, sum by (ratchet_instance, le, operation) (rate(ratchet_database_duration_seconds_bucket{operation=~"claim|record|exchange"}[5m]) or rate(ratchet_database_duration_bucket{operation=~"claim|record|exchange"}[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}More than 5% of the "{{ $labels.operation }}" requests to the database take longer than 250 ms.'
          description: 'Run `npx nestjs-ratchet diagnose`. It checks for long transactions, and whether autovacuum is falling behind.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#ratchetdatabaseslow'

      - alert: RatchetWakeupsDown
        expr: ratchet_coordinator_connected == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}{{ $labels.instance }} receives no wakeups from other nodes, so it finds new jobs only by polling.'
          description: 'Give Ratchet a direct database connection instead of a pooler, or use another coordinator.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#coordinator_down'

      - alert: RatchetEncryptionWaiting
        expr: max by (ratchet_instance) (ratchet_encryption_state{state="waiting"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}New values are still stored unencrypted, because some nodes cannot decrypt.'
          description: 'Run `npx nestjs-ratchet diagnose` to see those nodes, and finish the deploy.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#encryption_waiting'

      - alert: RatchetSpoolActive
        expr: max by (ratchet_instance) (ratchet_spool_active) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}New jobs go to the spool, and do not run until the database is back.'
          description: 'Bring the database back. Enqueues fail if the spool fails too.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#spool_active'

      # A node that keeps failing tries only once an hour, so the window must be long.
      - alert: RatchetArchiveFailing
        expr: sum by (ratchet_instance) (increase(ratchet_archive_failures_total[4h])) > 2.5
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}Archiving keeps failing, so retention keeps the expired jobs and the database grows.'
          description: 'Run `npx nestjs-ratchet diagnose` to see the error and the node.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#archive_failing'

      - alert: RatchetBacklogUnreported
        expr: max by (ratchet_instance) (ratchet_backlog_reporter) == 0 or absent(ratchet_backlog_reporter)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ with $labels.ratchet_instance }}Ratchet instance {{ . }}: {{ end }}No process reports the backlog, so the alert RatchetJobsWaiting cannot fire.'
          description: 'Check that the database is reachable, and that Prometheus scrapes at least one process whose `backlogLease` is not false.'
          runbook_url: 'node_modules/nestjs-ratchet/docs/operations.md#ratchetbacklogunreported'
