# Alerting rules for clusters that pgregent keeps. Name this file below rule_files in prometheus.yml.
#
# They go by the labels scope and name, which every metric has. Where two clusters have one scope, such as in staging and
# in production, add the label that tells them apart to each "by (...)". They hold for any scrape interval up to a minute,
# and count Patroni members of the same cluster, too. test/monitoring/alerts_test.go and docs/alerts_test.yml have the incidents in which they fire.
groups:
  - name: pgregent
    rules:
      - alert: PgregentNobodyTakesWrites
        # A member that was heard of within the hour counts, so that a cluster that is silent as a whole is not forgotten.
        expr: |
          group by (scope) (last_over_time(pgregent_lease_epoch[1h]))
            unless group by (scope) ((pgregent_writable or patroni_primary) == 1)
            unless group by (scope) (patroni_standby_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: no member takes writes"
          description: >-
            Nobody can write into this cluster for a minute now, longer than a failover takes. "pgregent explain {{ $labels.scope }}" says why no
            member leads, and what must change for one to be able to. If members are gone for good, "pgregent failover" names another one by hand.

      - alert: PgregentTwoPrimaries
        expr: sum by (scope) (patroni_primary) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: {{ $value }} members run as primaries"
          description: >-
            Writes to one of them will be lost. "pgregent list {{ $labels.scope }}" names the one that holds the lease. The other is a server that
            somebody started by hand, a Patroni member, or another cluster of the same name in this Prometheus: keep clients away from it, then
            stop it on its machine. What only it has is set aside when it comes back as a replica.

      - alert: PgregentMemberWillNotLead
        expr: pgregent_unfit == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} will not lead"
          description: >-
            Your failover has one candidate less than you think. "pgregent list {{ $labels.scope }}" says why below the table: a disk that is full,
            a server that does not start, a setting that this version does not know, a fence that is required and missing.

      - alert: PgregentMemberSilent
        expr: |
          group by (scope, name) (last_over_time(pgregent_lease_epoch[1h])) unless group by (scope, name) (pgregent_lease_epoch)
            or group by (scope, name) (pgregent_loop_age_seconds > pgregent_ttl_seconds)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the agent of {{ $labels.name }} does not answer, or its loop stands still"
          description: >-
            This member takes part in no failover. Look at its machine, and there at the agent's log (journalctl -u pgregent). Starting the agent
            anew does PostgreSQL no harm. An hour after the member was last heard of this alert ends, whether it is back or not: take
            one that is gone for good out of the targets.

      - alert: PgregentFenceNotBounded
        expr: pgregent_fence_bounded == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: nothing ends a primary on {{ $labels.name }} if its agent hangs"
          description: >-
            Two members could take writes at a time if the agent dies there while it leads. "pgregent list --verbose {{ $labels.scope }}" says what is
            missing: as a rule a PostgreSQL that was started by hand and not by the agent, which a restart cures (pgregent restart).

      - alert: PgregentReplicaLags
        expr: pgregent_lag_bytes > 0.8 * pgregent_maximum_lag_bytes and patroni_failover_priority > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} lacks {{ $value | humanize1024 }}B of WAL"
          description: >-
            A member that lags by more than maximum_lag_on_failover does not take over. Either the network or the disk of this replica is slower
            than the leader writes, or it does not stream: "pgregent list {{ $labels.scope }}" shows its state, and its PostgreSQL log says why.

      - alert: PgregentCommitsOnOneMachine
        expr: pgregent_synchronous_mode == 1 and pgregent_writable == 1 and pgregent_commit_standbys == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: no standby has the commits of {{ $labels.name }}, although synchronous_mode is on"
          description: >-
            They are on the leader alone, and are lost with it; with synchronous_mode_strict they wait, and clients with them. Bring a replica back:
            "pgregent list --verbose {{ $labels.scope }}" says what a commit survives, and why no member can be a synchronous standby.

      - alert: PgregentDiskFillsUp
        expr: |
          pgregent_disk_free_bytes < 0.1 * pgregent_disk_size_bytes
            or pgregent_disk_free_bytes < 0.3 * pgregent_disk_size_bytes and predict_linear(pgregent_disk_free_bytes[1h], 4 * 3600) < 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $value | humanize1024 }}B are left for PostgreSQL on {{ $labels.name }}, or will be in four hours"
          description: >-
            A member without room for WAL gives the leadership away, and a leader that has nobody to give it to ends. Look for a replication slot that
            nobody reads (pgregent list names it), for an archive that does not take WAL (pg_stat_archiver), and then for what else grew.

      - alert: PgregentRenewalsFail
        expr: |
          increase(pgregent_renewals_failed_total[5m]) >= 3
            or rate(pgregent_renewal_seconds_total[5m]) / rate(pgregent_renewals_total[5m]) > 0.1 * pgregent_ttl_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} has trouble to renew its lease"
          description: >-
            The leader has to stop taking writes when it cannot renew its lease for ttl seconds, unless failsafe mode carries it. Look at the
            store, and at the network between it and {{ $labels.name }}.

      - alert: PgregentStoreSlow
        expr: |
          histogram_quantile(0.9, sum by (scope, name, le) (rate(pgregent_store_seconds_bucket{call=~"read|commit|renew"}[5m]))) > 0.5
            or sum by (scope, name) (timestamp(patroni_dcs_last_seen) - patroni_dcs_last_seen) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the store is slow or silent for {{ $labels.name }}"
          description: >-
            Every tenth call takes longer than half a second, or none has been answered for a minute. No failover is possible without the store. Look at the disks
            of its servers, which have to be fast at fsync, and at what else uses them; docs/etcd.md, consul.md, zookeeper.md and kubernetes.md say what to set.

      - alert: PgregentCertificateExpires
        expr: pgregent_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the certificate in {{ $labels.certificate }} of {{ $labels.name }} expires within two weeks"
          description: >-
            Clients and members that verify the certificate cannot connect once it has expired. Replace it as described in docs/tasks/tls.md.

      - alert: PgregentNeedsYou
        expr: pgregent_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} shows {{ $value }} problems"
          description: >-
            Each is a sentence below the table of "pgregent list {{ $labels.scope }}" that says what is wrong and what to do, until it is over.
