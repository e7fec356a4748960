# Tests of ../alerts.yml. Run them with `.ci/run alerts`, or with `promtool test rules` and this file.
rule_files: [../alerts.yml]
evaluation_interval: 15s
tests:
  - name: one attempt is retried, and one acquire fails
    interval: 15s
    input_series:
      - { series: 'redlock_attempts_lost_total{reason="no_quorum"}', values: 0x40 1x80 }
      - { series: 'redlock_acquire_seconds_count{outcome="too_slow"}', values: 0x40 1x80 }
    promql_expr_test: &silent
      - expr: &has_fired count(count_over_time(ALERTS{alertname="RedlockNoQuorum", alertstate="firing"}[1h]))
        eval_time: 25m
        exp_samples: []

  - name: all nodes are down for 30 s, and one of three stays down
    interval: 15s
    input_series:
      - { series: 'redlock_attempts_lost_total{reason="no_quorum"}', values: 0x40 100 200x80 }
      - { series: 'redlock_node_up{node="a"}', values: 1x40 0 0 0x80 }
      - { series: 'redlock_node_up{node="b"}', values: 1x40 0 0 1x80 }
      - { series: 'redlock_node_up{node="c"}', values: 1x40 0 0 1x80 }
    promql_expr_test: *silent

  - name: attempts are retried for five minutes
    interval: 1m
    input_series:
      - { series: 'redlock_attempts_lost_total{reason="no_quorum"}', values: 0x10 1+1x4 5x20 }
    promql_expr_test: &fires
      - expr: *has_fired
        eval_time: 25m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: acquires fail for five minutes
    interval: 1m
    input_series:
      - { series: 'redlock_acquire_seconds_count{outcome="too_slow"}', values: 0x10 1+1x4 5x20 }
    promql_expr_test: *fires

  - name: an idle program loses two of three nodes for five minutes, and another program loses none
    interval: 1m
    input_series:
      - { series: 'redlock_node_up{instance="cut-off", node="a"}', values: 1x10 0x4 1x20 }
      - { series: 'redlock_node_up{instance="cut-off", node="b"}', values: 1x10 0x4 1x20 }
      - { series: 'redlock_node_up{instance="cut-off", node="c"}', values: 1x36 }
      - { series: 'redlock_node_up{instance="connected", node="a"}', values: 1x36 }
    promql_expr_test: *fires

  - name: a rare job fails for the first time after two hours, and again after five
    interval: 1m
    input_series:
      - { series: 'redlock_acquire_seconds_count{outcome="no_quorum"}', values: _x120 1x179 2x120 }
    promql_expr_test:
      - { expr: &firing 'ALERTS{alertstate="firing", alertname!="RedlockMetricsAbsent"}', eval_time: 119m, exp_samples: [] }
      - expr: *firing
        eval_time: 121m
        exp_samples: &ticket
          - { labels: 'ALERTS{alertname="RedlockAcquireFailed", alertstate="firing", severity="ticket"}', value: 1 }
      - { expr: *firing, eval_time: 179m, exp_samples: *ticket }
      - { expr: *firing, eval_time: 181m, exp_samples: [] }
      - { expr: *firing, eval_time: 301m, exp_samples: *ticket }
      - { expr: *firing, eval_time: 358m, exp_samples: *ticket }
      - { expr: *firing, eval_time: 361m, exp_samples: [] }

  - name: a rare job runs, or finds its lock busy
    interval: 1m
    input_series:
      - { series: 'redlock_acquire_seconds_count{outcome="acquired"}', values: _x10 1x10 2x10 }
      - { series: 'redlock_acquire_seconds_count{outcome="contended"}', values: _x10 1x10 2x10 }
    promql_expr_test:
      - { expr: *firing, eval_time: 25m, exp_samples: [] }
