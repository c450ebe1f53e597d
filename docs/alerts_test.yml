# What alerts.yml does over series that are written by hand: promtool test rules docs/alerts_test.yml. Incidents of whole clusters are
# in test/monitoring/alerts_test.go, with what real nodes say meanwhile.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a switchover, scraped once a minute, so that the old leader's last sample stands beside the new one's
    interval: 1m
    input_series:
      - {series: 'pgregent_writable{scope="orders",name="pg1"}', values: '1x10 0x10'}
      - {series: 'patroni_primary{scope="orders",name="pg1"}', values: '1x10 0x10'}
      - {series: 'pgregent_lease_epoch{scope="orders",name="pg1"}', values: '1x20'}
      - {series: 'pgregent_writable{scope="orders",name="pg2"}', values: '0x9 1x11'}
      - {series: 'patroni_primary{scope="orders",name="pg2"}', values: '0x9 1x11'}
    promql_expr_test:
      - {eval_time: 20m, expr: 'last_over_time(ALERTS{alertstate="firing"}[1d])', exp_samples: []}

  - name: somebody has started a former leader by hand, past its agent
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="orders",name="pg1"}', values: '1x40'}
      - {series: 'patroni_primary{scope="orders",name="pg2"}', values: '0x20 1x20'}
    alert_rule_test:
      - {eval_time: 5m, alertname: PgregentTwoPrimaries}
      - eval_time: 7m
        alertname: PgregentTwoPrimaries
        exp_alerts:
          - exp_labels: {severity: critical, scope: orders}
            exp_annotations:
              summary: "orders: 2 members run as primaries"
              description: >-
                Writes to one of them will be lost. "pgregent list orders" names the one that holds the lease. The other is a server that
                somebody started by hand, a Patroni member, or another cluster of the same name in this Prometheus: keep clients away from it, then
                stop it on its machine. What only it has is set aside when it comes back as a replica.

  - name: a Patroni member leads, and a standby cluster follows another one
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="orders",name="pg1"}', values: '1x40'}
      - {series: 'patroni_primary{scope="orders",name="pg2"}', values: '0x40'}
      - {series: 'pgregent_writable{scope="orders",name="pg2"}', values: '0x40'}
      - {series: 'pgregent_lease_epoch{scope="orders",name="pg2"}', values: '0x40'}
      - {series: 'patroni_standby_leader{scope="copy",name="pg3"}', values: '1x40'}
      - {series: 'pgregent_writable{scope="copy",name="pg3"}', values: '0x40'}
      - {series: 'pgregent_lease_epoch{scope="copy",name="pg3"}', values: '4x40'}
    promql_expr_test:
      - {eval_time: 10m, expr: 'last_over_time(ALERTS{alertstate="firing"}[1d])', exp_samples: []}

  - name: the loop of an agent stands still, while its API answers
    interval: 15s
    input_series:
      - {series: 'pgregent_loop_age_seconds{scope="orders",name="pg1"}', values: '3 9 4 8 2+15x20'}
      - {series: 'pgregent_ttl_seconds{scope="orders",name="pg1"}', values: '30x24'}
    alert_rule_test:
      - {eval_time: 2m, alertname: PgregentMemberSilent}
      - eval_time: 5m
        alertname: PgregentMemberSilent
        exp_alerts:
          - exp_labels: {severity: warning, scope: orders, name: pg1}
            exp_annotations:
              summary: "orders: the agent of pg1 does not answer, or its loop stands still"
              description: >-
                This member takes part in no failover. Look at its machine, and there at the agent's log (journalctl -u pgregent). Starting the agent
                anew does PostgreSQL no harm. An hour after the member was last heard of this alert ends, whether it is back or not: take
                one that is gone for good out of the targets.

  - name: a disk that has a fifth left, and loses 1 GB in a minute
    interval: 1m
    input_series:
      - {series: 'pgregent_disk_free_bytes{scope="orders",name="pg1",disk="data"}', values: '280000000000-1000000000x80'}
      - {series: 'pgregent_disk_size_bytes{scope="orders",name="pg1",disk="data"}', values: '1000000000000x80'}
    promql_expr_test:
      - {eval_time: 10m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 80m
        expr: 'group by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples: [{labels: '{alertname="PgregentDiskFillsUp"}', value: 1}]

  - name: a certificate whose last two weeks begin after half an hour
    interval: 1m
    input_series:
      - {series: 'pgregent_certificate_expiry_timestamp_seconds{scope="orders",name="pg1",certificate="ssl_cert_file"}', values: '1211400x60'}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 60m
        expr: 'group by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples: [{labels: '{alertname="PgregentCertificateExpires"}', value: 1}]

  - name: a store that takes 0.8 s for each call, and renewals that take 4 s
    interval: 15s
    input_series:
      - {series: 'pgregent_store_seconds_bucket{scope="orders",name="pg1",call="commit",le="0.512"}', values: '0x60'}
      - {series: 'pgregent_store_seconds_bucket{scope="orders",name="pg1",call="commit",le="1.024"}', values: '0+2x60'}
      - {series: 'pgregent_store_seconds_bucket{scope="orders",name="pg1",call="commit",le="+Inf"}', values: '0+2x60'}
      - {series: 'pgregent_renewals_total{scope="orders",name="pg1"}', values: '0+2x60'}
      - {series: 'pgregent_renewal_seconds_total{scope="orders",name="pg1"}', values: '0+8x60'}
      - {series: 'pgregent_ttl_seconds{scope="orders",name="pg1"}', values: '30x60'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'group by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="PgregentStoreSlow"}', value: 1}
          - {labels: '{alertname="PgregentRenewalsFail"}', value: 1}
