# Prometheus alerts for redlock. Severity `page` is urgent; `ticket` can wait for working hours.
groups:
  - name: redlock
    rules:
      - alert: RedlockLost
        expr: sum(increase(redlock_lost_total{reason!~"closed|detached"}[5m])) > 0
        labels: { severity: page }
        annotations:
          summary: Locks were lost while in use. Check for failed renewals, unhealthy nodes and paused processes.
      - alert: RedlockNoQuorum
        # The terms cover acquires and elections that are still retrying, those that failed, and idle programs that have lost their nodes.
        # The ranges must be shorter than `for`, or one failure fires the alert. They must also span two scrapes.
        expr: >-
          sum(rate(redlock_attempts_lost_total{reason=~"no_quorum|too_slow"}[2m])) > 0
          or sum(rate(redlock_acquire_seconds_count{outcome=~"no_quorum|too_slow"}[2m])) > 0
          or min(avg by (job, instance) (redlock_node_up)) <= 0.5
        for: 3m
        labels: { severity: page }
        annotations:
          summary: Locks cannot be acquired because too few nodes reply in time.
      - alert: RedlockAcquireFailed
        # A job that runs rarely can fail every time without firing RedlockNoQuorum, for example on a server that is full.
        # The series appears with its first failure, which `increase` misses, so the second term finds new series.
        expr: >-
          sum(increase(redlock_acquire_seconds_count{outcome=~"no_quorum|too_slow"}[1h])) > 0
          or sum(
            redlock_acquire_seconds_count{outcome=~"no_quorum|too_slow"}
            unless redlock_acquire_seconds_count offset 1h
          ) > 0
        labels: { severity: ticket }
        annotations:
          summary: An acquire failed in the last hour because too few nodes granted it in time. Check the program's log, and whether its job has run.
      - alert: RedlockNodeDown
        expr: redlock_node_up == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} is down. With three nodes, one more failure loses the quorum."
      - alert: RedlockNodeRestarted
        expr: increase(redlock_node_restarts_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} restarted or failed over. Check that it persists every write or stays down for the longest TTL."
      - alert: RedlockClockStepped
        expr: increase(redlock_node_clock_steps_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.node }} jumped {{ $labels.direction }}, so its locks may expire at the wrong time."
      - alert: RedlockAlias
        expr: increase(redlock_aliases_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.node }} appears to be the same server as another node. Remove the duplicate URL."
      - alert: RedlockRenewalsFail
        expr: sum(rate(redlock_renewals_total{outcome="failed"}[5m])) > 0.1 * sum(rate(redlock_renewals_total[5m]))
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: More than 10% of renewal attempts fail. Check node health and latency.
      - alert: RedlockBacklog
        # A burst of acquires also fills the backlog, but then lets it empty.
        expr: min_over_time(redlock_backlog[1m]) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot keep up, and loses locks if its load grows. Hold fewer locks, increase their TTL, or check the CPU of the client and the servers."
      - alert: RedlockMetricsAbsent
        # Set `job` to the scrape jobs of the programs that use redlock.
        expr: absent(redlock_held) or (up{job="redlock"} == 1 unless on (job, instance) redlock_held)
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Metrics are missing, so the other alerts cannot fire. Check the scrape, and the exporter's version of the metrics crate.
