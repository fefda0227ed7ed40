# Tests of the alert rules, for `promtool test rules`. Series have one sample a minute.
rule_files: [../../../../deploy/prometheus/alerts.yml]
tests:
  - name: the first failures of a component
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="200"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: _x20 40x20}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: _x20 40x20}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: [{value: 1}]}
      - {eval_time: 37m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}

  - name: gRPC calls fail with the status 200, and the clients of two other apps leave
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="200"}', values: 0+10x40}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="grpc"}', values: 0+10x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="hangs", code="499"}', values: 0+10x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="slow", code="499"}', values: 0+10x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="slow", code="200"}', values: 0+1x40}
    promql_expr_test:
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing", app="shop"})', exp_samples: [{value: 1}]}
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalRequestsUnanswered", alertstate="firing", app="hangs"})', exp_samples: [{value: 1}]}
      - {eval_time: 22m, expr: 'count(ALERTS{app="slow"})', exp_samples: []}

  - name: a component that returns from idle fails, and goes idle again
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: 40 stale _x23 40 stale}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: 40 stale _x23 40 stale}
    promql_expr_test:
      - {eval_time: 24m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}
      - {eval_time: 28m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: log export works, stalls, and later drops lines
    interval: 1m
    input_series:
      - {series: 'shoal_worker_log_export_pending{instance="a"}', values: 5x40}
      - {series: 'shoal_worker_log_export_sent_total{instance="a"}', values: 0+10x10 100x9 110+10x20}
      - {series: 'shoal_worker_log_export_dropped_total{instance="a"}', values: 0x30 7x10}
    promql_expr_test:
      - {eval_time: 10m, expr: 'count(ALERTS{alertname="ShoalLogExportFailing", alertstate="firing"})', exp_samples: []}
      - {eval_time: 18m, expr: 'count(ALERTS{alertname="ShoalLogExportFailing", alertstate="firing"})', exp_samples: [{value: 1}]}
      - {eval_time: 28m, expr: 'count(ALERTS{alertname="ShoalLogExportFailing", alertstate="firing"})', exp_samples: []}
      - {eval_time: 36m, expr: 'count(ALERTS{alertname="ShoalLogExportFailing", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: later failures
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: 1x19 40x20}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: 1x19 40x20}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: a few first failures among many requests
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="200"}', values: 0+100x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: _x20 10x20}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: _x20 10x20}
    promql_expr_test:
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}

  - name: failures among many refused requests
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="429"}', values: 0+1000x40}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: 0+10x40}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: 0+10x40}
    promql_expr_test:
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: old failures after missed scrapes
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x19 0x4 1x20}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: 40x19 stale _x4 40x20}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: 40x19 stale _x4 40x20}
    promql_expr_test:
      - {eval_time: 27m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}
      - {eval_time: 38m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}

  - name: old failures on a node that is new to Prometheus
    interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: 1x10}
      - {series: 'shoal_gateway_requests_total{instance="a", app="shop", code="500"}', values: 40x10}
      - {series: 'shoal_gateway_requests_failed_total{instance="a", app="shop", cause="trap"}', values: 40x10}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertname="ShoalRequestsFail", alertstate="firing"})', exp_samples: []}

  - name: two short restarts of leaders
    interval: 1m
    input_series:
      - {series: 'shoal_nodes{instance="a", state="silent"}', values: 0x19 stale}
      - {series: 'shoal_nodes{instance="b", state="silent"}', values: _x20 1 stale}
      - {series: 'shoal_nodes{instance="c", state="silent"}', values: _x21 1 0x20}
    promql_expr_test:
      - {eval_time: 32m, expr: 'count(ALERTS{alertname="ShoalNodesUnsteady", alertstate="firing"})', exp_samples: []}

  - name: many nodes are silent for a minute
    interval: 1m
    input_series:
      - {series: 'shoal_nodes{instance="a", state="silent"}', values: 0x19 20 0x20}
    promql_expr_test:
      - {eval_time: 32m, expr: 'count(ALERTS{alertname="ShoalNodesUnsteady", alertstate="firing"})', exp_samples: []}

  - name: a node keeps failing across a change of leader
    interval: 1m
    input_series:
      - {series: 'shoal_nodes{instance="a", state="silent"}', values: 0x19 1x3 0 1x3 stale}
      - {series: 'shoal_nodes{instance="b", state="silent"}', values: _x29 0 1x3 0 1x5}
    promql_expr_test:
      - {eval_time: 39m, expr: 'count(ALERTS{alertname="ShoalNodesUnsteady", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: a Volume fills
    interval: 1m
    input_series:
      - {series: 'shoal_volume_bytes{instance="a", namespace="default", volume="notes"}', values: 70x19 85x20}
      - {series: 'shoal_volume_max_bytes{instance="a", namespace="default", volume="notes"}', values: 100x40}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertname="ShoalVolumeFilling", alertstate="firing"})', exp_samples: []}
      - {eval_time: 27m, expr: 'count(ALERTS{alertname="ShoalVolumeFilling", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: failed messages are kept, and near their expiry or their limit
    interval: 1m
    input_series:
      - {series: 'shoal_queue_failed_messages{instance="a", queue="shop", topic="old"}', values: 0x9 1x30}
      - {series: 'shoal_queue_failed_expiry_seconds{instance="a", queue="shop", topic="old"}', values: _x10 260400x30}
      - {series: 'shoal_queue_failed_bytes{instance="a", queue="shop", topic="full"}', values: 70x29 85x10}
      - {series: 'shoal_queue_max_bytes{instance="a", queue="shop", topic="full"}', values: 100x40}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertname="ShoalMessagesFailed", alertstate="firing"})', exp_samples: []}
      - {eval_time: 11m, expr: 'count(ALERTS{alertname="ShoalMessagesFailed", alertstate="firing"})', exp_samples: [{value: 1}]}
      - {eval_time: 19m, expr: 'count(ALERTS{alertname="ShoalFailedMessagesExpiring", alertstate="firing"})', exp_samples: []}
      - {eval_time: 22m, expr: 'count(ALERTS{alertname="ShoalFailedMessagesExpiring", alertstate="firing"})', exp_samples: [{value: 1}]}
      - {eval_time: 32m, expr: 'count(ALERTS{alertname="ShoalFailedMessagesExpiring", alertstate="firing"})', exp_samples: [{value: 2}]}
