# For `promtool test rules`. Each case has a series that fires its alert, and a series or an earlier
# time that must not.
rule_files:
  - alerts.yml
tests:
  - interval: 1m
    input_series:
      - series: raft_kv_has_leader{job="raft-kv", instance="db1"}
        values: 1 1 0x18
      - series: raft_kv_has_leader{job="raft-kv", instance="db2"}
        values: 0x20
    alert_rule_test:
      - {alertname: RaftKvNoLeader, eval_time: 2m, exp_alerts: []}
      - alertname: RaftKvNoLeader
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: raft-kv has no leader and serves no writes
              description: Run raft-cli doctor, and bring a majority of the voters back.

  - interval: 1m
    input_series:
      - series: raft_kv_ready{job="raft-kv", instance="db1"}
        values: 1x20
      - series: raft_kv_is_voter{job="raft-kv", instance="db1"}
        values: 1x20
      - series: raft_kv_voters{job="raft-kv", instance="db1"}
        values: 3x20
      - series: raft_kv_ready{job="raft-kv", instance="db2"}
        values: 1x20
      - series: raft_kv_is_voter{job="raft-kv", instance="db2"}
        values: 1x20
      - series: raft_kv_voters{job="raft-kv", instance="db2"}
        values: 3x20
      - series: raft_kv_ready{job="raft-kv", instance="db3"}
        values: 1 1 0x18
      - series: raft_kv_is_voter{job="raft-kv", instance="db3"}
        values: 1x20
      - series: raft_kv_voters{job="raft-kv", instance="db3"}
        values: 3x20
    alert_rule_test:
      - {alertname: RaftKvCannotLoseAnotherNode, eval_time: 6m, exp_alerts: []}
      - alertname: RaftKvCannotLoseAnotherNode
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: raft-kv has no voter to spare
              description: Restart or replace the missing voters before any other maintenance.

  - interval: 1m
    input_series:
      - series: up{job="raft-kv", instance="db1"}
        values: 0x20
      - series: up{job="raft-kv", instance="db2"}
        values: 1x20
    alert_rule_test:
      - alertname: RaftKvNodeDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: db1 does not respond
              description: Check its process, its log and the network.

  - interval: 1m
    input_series:
      - series: raft_kv_ready{job="raft-kv", instance="db1"}
        values: 0x20
      - series: raft_kv_ready{job="raft-kv", instance="db2"}
        values: 1x8 0 0 0
    alert_rule_test:
      - alertname: RaftKvNodeNotReady
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: db1 is not ready
              description: raft-cli status gives the reason.

  - interval: 1m
    input_series:
      - series: raft_kv_peer_up{job="raft-kv", instance="db1", peer="2"}
        values: 0x20
      - series: raft_kv_peer_up{job="raft-kv", instance="db1", peer="3"}
        values: 1x20
    alert_rule_test:
      - alertname: RaftKvPeerUnreachable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1, peer: "2"}
            exp_annotations:
              summary: db1 is not in contact with node 2
              description: If that node is up, check the firewall and the certificates.

  - interval: 1m
    input_series:
      - series: raft_kv_leader_changes_total{job="raft-kv", instance="db1"}
        values: 0+1x20
    alert_rule_test:
      - {alertname: RaftKvFrequentLeaderChanges, eval_time: 1m, exp_alerts: []}
      - alertname: RaftKvFrequentLeaderChanges
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv}
            exp_annotations:
              summary: raft-kv keeps changing its leader
              description: Run raft-cli doctor. raft-cli bundle has the reason for each election.

  - interval: 1m
    input_series:
      - series: raft_kv_follower_lag_entries{job="raft-kv", instance="db1", peer="2"}
        values: 90000x20
      - series: raft_kv_follower_lag_entries{job="raft-kv", instance="db1", peer="3"}
        values: 500x20
    alert_rule_test:
      - alertname: RaftKvFollowerLagging
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1, peer: "2"}
            exp_annotations:
              summary: Node 2 lags behind the leader db1
              description: Check the disk of the follower and its network.

  - interval: 1m
    input_series:
      - series: raft_kv_alarm{job="raft-kv", instance="db1", alarm="diverged"}
        values: 1x20
      - series: raft_kv_alarm{job="raft-kv", instance="db2", alarm="diverged"}
        values: 0x20
    alert_rule_test:
      - alertname: RaftKvDiverged
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv, instance: db1, alarm: diverged}
            exp_annotations:
              summary: db1 is held, because its state differs from that of the majority
              description: >-
                Keep its data directory and a raft-cli bundle for a bug report, and start it empty
                with --no-bootstrap.

  - interval: 1m
    input_series:
      - series: raft_kv_divergence_suspects{job="raft-kv", instance="db1"}
        values: 0 0 2x18
      - series: raft_kv_divergence_suspects{job="raft-kv", instance="db2"}
        values: 0x20
    alert_rule_test:
      - {alertname: RaftKvStatesDiffer, eval_time: 6m, exp_alerts: []}
      - alertname: RaftKvStatesDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: The nodes of raft-kv disagree about the state of the store
              description: raft-cli doctor names the nodes, and says what to do.

  - interval: 1m
    input_series:
      - series: raft_kv_lost_writes{job="raft-kv", instance="db1"}
        values: 0 0 1x18
      - series: raft_kv_lost_writes{job="raft-kv", instance="db2"}
        values: 0 0 2x18
      - series: raft_kv_lost_writes{job="raft-kv", instance="db3"}
        values: 0x20
    alert_rule_test:
      - {alertname: RaftKvLostWrites, eval_time: 1m, exp_alerts: []}
      - alertname: RaftKvLostWrites
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: A node of raft-kv holds committed writes that the majority lacks
              description: >-
                Keep the data directory of that node, which raft-cli doctor names. See
                raft-cli manual lost-writes.

  - interval: 1m
    input_series:
      - series: raft_kv_unconfirmed{job="raft-kv", instance="db1"}
        values: 1x20
      - series: raft_kv_unconfirmed{job="raft-kv", instance="db2"}
        values: 1 1 0x18
    alert_rule_test:
      - {alertname: RaftKvUnconfirmed, eval_time: 4m, exp_alerts: []}
      - alertname: RaftKvUnconfirmed
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: db1 is unconfirmed, so its vote may not count
              description: Start all voters, or run raft-cli recover.

  - interval: 1m
    input_series:
      - series: raft_kv_alarm{job="raft-kv", instance="db1", alarm="disk_full"}
        values: 1x20
      - series: raft_kv_alarm{job="raft-kv", instance="db2", alarm="disk_full"}
        values: 0x20
    alert_rule_test:
      - alertname: RaftKvDiskFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv, instance: db1, alarm: disk_full}
            exp_annotations:
              summary: db1 reports disk_full
              description: Free some space, or check the device.

  - interval: 1m
    input_series:
      - series: raft_kv_alarm{job="raft-kv", instance="db1", alarm="quota"}
        values: 0 0 1x18
    alert_rule_test:
      - {alertname: RaftKvQuotaExceeded, eval_time: 1m, exp_alerts: []}
      - alertname: RaftKvQuotaExceeded
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: raft-kv has reached its quota and rejects writes that add data
              description: >-
                Delete keys, or raise the limit that raft-cli doctor names. The alarm then clears.

  - interval: 1m
    input_series:
      - series: raft_kv_history_evictions_total{job="raft-kv", instance="db1"}
        values: 0 0 0 4x20
    alert_rule_test:
      - {alertname: RaftKvHistoryEvicted, eval_time: 2m, exp_alerts: []}
      - {alertname: RaftKvHistoryEvicted, eval_time: 15m, exp_alerts: []}
      - alertname: RaftKvHistoryEvicted
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv}
            exp_annotations:
              summary: The capacity of raft-kv forces out recent history
              description: Paged lists and resumed watches may fail. Add memory or disk space.

  - interval: 1m
    input_series:
      - series: raft_kv_undo_reach_seconds{job="raft-kv", instance="db1"}
        values: 3000x20
      - series: raft_kv_undo_cut_short{job="raft-kv", instance="db1"}
        values: 0x9 1x10
    alert_rule_test:
      - {alertname: RaftKvUndoCutShort, eval_time: 9m, exp_alerts: []}
      - alertname: RaftKvUndoCutShort
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: Undo on db1 reaches back only 50m 0s
              description: Add disk space, raise --undo-size or the quota, or lower --undo-retention.

  - interval: 1m
    input_series:
      - series: raft_kv_store_used_bytes{job="raft-kv", instance="db1"}
        values: 70 70 90x18
      - series: raft_kv_store_quota_bytes{job="raft-kv", instance="db1"}
        values: 100x20
    alert_rule_test:
      - {alertname: RaftKvQuotaNearlyUsed, eval_time: 6m, exp_alerts: []}
      - alertname: RaftKvQuotaNearlyUsed
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv}
            exp_annotations:
              summary: raft-kv has used more than 80 % of its quota
              description: Delete keys, or raise the limit that raft-cli doctor names.

  - interval: 1m
    input_series:
      - series: raft_kv_fsync_duration_seconds_bucket{job="raft-kv", instance="db1", le="0.131072"}
        values: 0+0x20
      - series: raft_kv_fsync_duration_seconds_bucket{job="raft-kv", instance="db1", le="1.048576"}
        values: 0+60x20
      - series: raft_kv_fsync_duration_seconds_bucket{job="raft-kv", instance="db1", le="+Inf"}
        values: 0+60x20
      - series: raft_kv_fsync_duration_seconds_bucket{job="raft-kv", instance="db2", le="0.131072"}
        values: 0+60x20
      - series: raft_kv_fsync_duration_seconds_bucket{job="raft-kv", instance="db2", le="1.048576"}
        values: 0+60x20
      - series: raft_kv_fsync_duration_seconds_bucket{job="raft-kv", instance="db2", le="+Inf"}
        values: 0+60x20
    alert_rule_test:
      - alertname: RaftKvSlowFsync
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: The disk of db1 is slow
              description: Give the data directory a faster disk, or one of its own.

  - interval: 1m
    input_series:
      - series: raft_kv_commit_duration_seconds_bucket{job="raft-kv", instance="db1", le="0.131072"}
        values: 0+0x20
      - series: raft_kv_commit_duration_seconds_bucket{job="raft-kv", instance="db1", le="1.048576"}
        values: 0+60x20
      - series: raft_kv_commit_duration_seconds_bucket{job="raft-kv", instance="db1", le="+Inf"}
        values: 0+60x20
      - series: raft_kv_commit_duration_seconds_bucket{job="raft-kv", instance="db2", le="0.131072"}
        values: 0+60x20
      - series: raft_kv_commit_duration_seconds_bucket{job="raft-kv", instance="db2", le="1.048576"}
        values: 0+60x20
      - series: raft_kv_commit_duration_seconds_bucket{job="raft-kv", instance="db2", le="+Inf"}
        values: 0+60x20
    alert_rule_test:
      - alertname: RaftKvSlowCommits
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: The leader db1 commits slowly
              description: raft-cli doctor shows whether the disks or the network are the cause.

  - interval: 1m
    input_series:
      - series: raft_kv_requests_total{job="raft-kv", instance="db1", outcome="ok"}
        values: 0+60x20
      - series: raft_kv_requests_total{job="raft-kv", instance="db1", outcome="failed"}
        values: 0+10x20
      - series: raft_kv_requests_total{job="raft-kv", instance="db2", outcome="rejected"}
        values: 0+60x20
      - series: raft_kv_requests_total{job="raft-kv", instance="db2", outcome="failed"}
        values: 0+1x20
    alert_rule_test:
      - alertname: RaftKvRequestsFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: db1 fails more than 5 % of its requests
              description: Look for overload, lost leaders and alarms on the dashboard.

  - interval: 1m
    input_series:
      - series: raft_kv_client_connections{job="raft-kv", instance="db1"}
        values: 90x20
      - series: raft_kv_client_connections{job="raft-kv", instance="db2"}
        values: 10x20
      - series: raft_kv_client_connections_max{job="raft-kv", instance="db1"}
        values: 100x20
      - series: raft_kv_client_connections_max{job="raft-kv", instance="db2"}
        values: 100x20
    alert_rule_test:
      - alertname: RaftKvConnectionsNearLimit
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1}
            exp_annotations:
              summary: db1 has used more than 80 % of its connections
              description: Find the client that leaks connections, or raise --max-connections.

  # The archiver of raft-kv stops. That of raft-kv-2 works, but one node lags.
  - interval: 1m
    input_series:
      - series: raft_kv_backup_age_seconds{job="raft-kv", instance="db1", kind="continuous"}
        values: 0+60x1600
      - series: raft_kv_backup_age_seconds{job="raft-kv", instance="db2", kind="continuous"}
        values: 0+60x1600
      - series: raft_kv_backup_age_seconds{job="raft-kv-2", instance="db4", kind="continuous"}
        values: 60x1600
      - series: raft_kv_backup_age_seconds{job="raft-kv-2", instance="db5", kind="continuous"}
        values: 0+60x1600
    alert_rule_test:
      - {alertname: RaftKvArchiveBehind, eval_time: 5m, exp_alerts: []}
      - alertname: RaftKvArchiveBehind
        eval_time: 6m
        exp_alerts: &archive_behind
          - exp_labels: {severity: warning, job: raft-kv}
            exp_annotations:
              summary: The archive of raft-kv is more than 5 minutes behind
              description: Check that raft-cli backup --follow runs, and read its log.
      - {alertname: RaftKvArchiveBehind, eval_time: 26h, exp_alerts: *archive_behind}
      - {alertname: RaftKvBackupTooOld, eval_time: 26h, exp_alerts: []}
      - {alertname: RaftKvArchiveBehind, eval_time: 26h1m, exp_alerts: []}
      - alertname: RaftKvBackupTooOld
        eval_time: 26h1m
        exp_alerts: &backup_too_old
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: The last backup of raft-kv is more than 26 hours old
              description: Run raft-cli backup now, and repair the archiver or the scheduled backup.

  - interval: 1m
    input_series:
      - series: raft_kv_archive_missing{job="raft-kv", instance="db1"}
        values: 1 1 0
    alert_rule_test:
      - {alertname: RaftKvArchiveMissing, eval_time: 0m, exp_alerts: []}
      - alertname: RaftKvArchiveMissing
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: raft-kv}
            exp_annotations:
              summary: No archiver has reported a backup of raft-kv
              description: Start raft-cli backup --follow, or read its log.
      - {alertname: RaftKvArchiveMissing, eval_time: 2m, exp_alerts: []}

  # A recent backup of either kind is enough.
  - interval: 1m
    input_series:
      - series: raft_kv_backup_age_seconds{job="raft-kv", instance="db1", kind="single"}
        values: 100000x5
      - series: raft_kv_backup_age_seconds{job="raft-kv-2", instance="db4", kind="single"}
        values: 100000x5
      - series: raft_kv_backup_age_seconds{job="raft-kv-2", instance="db4", kind="continuous"}
        values: 60x5
      - series: raft_kv_backup_age_seconds{job="raft-kv-3", instance="db7", kind="single"}
        values: 3600x5
      - series: raft_kv_backup_age_seconds{job="raft-kv-3", instance="db7", kind="continuous"}
        values: 100000x5
    alert_rule_test:
      - {alertname: RaftKvArchiveBehind, eval_time: 5m, exp_alerts: []}
      - {alertname: RaftKvBackupTooOld, eval_time: 5m, exp_alerts: *backup_too_old}

  - interval: 1m
    input_series:
      - series: raft_kv_certificate_expiry_timestamp_seconds{job="raft-kv", instance="db1", certificate="node"}
        values: 2000000x20
      - series: raft_kv_certificate_expiry_timestamp_seconds{job="raft-kv", instance="db1", certificate="ca"}
        values: 9000000x20
    alert_rule_test:
      - alertname: RaftKvCertificateExpiresSoon
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv, instance: db1, certificate: node}
            exp_annotations:
              summary: The node certificate of db1 expires within 30 days
              description: Replace the files. The node reloads them without a restart.

  - interval: 1m
    input_series:
      - series: raft_kv_build_info{job="raft-kv", instance="db1", version="0.2.0"}
        values: 1x90
      - series: raft_kv_build_info{job="raft-kv", instance="db2", version="0.2.1"}
        values: 1x90
    alert_rule_test:
      - {alertname: RaftKvMixedVersions, eval_time: 30m, exp_alerts: []}
      - alertname: RaftKvMixedVersions
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: raft-kv}
            exp_annotations:
              summary: raft-kv runs several versions of raft-kv
              description: Finish the upgrade, one node at a time.

  - interval: 1m
    input_series:
      - series: raft_kv_load_shedding_steps_total{instance="db1", step="refuse_work"}
        values: 0 0 0 1x20
    alert_rule_test:
      - {alertname: RaftKvMemoryShort, eval_time: 2m, exp_alerts: []}
      - alertname: RaftKvMemoryShort
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: db1, step: refuse_work}
            exp_annotations:
              summary: db1 has refused work for lack of memory
              description: Find the cause with raft-cli top, or add memory.

  # db1 needs three minutes to replace its journal.
  - interval: 1m
    input_series:
      - series: raft_kv_corrupt_journal{instance="db1"}
        values: 0 0 1 1 1 0x10
    alert_rule_test:
      - alertname: RaftKvJournalCorrupt
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: db1}
            exp_annotations:
              summary: db1 has a corrupt journal file
              description: Do not restart it before it has replaced the file. Take a backup.
      - {alertname: RaftKvJournalCorrupt, eval_time: 6m, exp_alerts: []}

  # db1 cannot repair its file. db2 has repaired one between two scrapes.
  - interval: 1m
    input_series:
      - series: raft_kv_corrupt_value_files{instance="db1"}
        values: 0 0 0 1x20
      - series: raft_kv_corrupt_reads_total{instance="db2"}
        values: 0 0 0 1x20
    alert_rule_test:
      - {alertname: RaftKvValuesCorrupt, eval_time: 2m, exp_alerts: []}
      - alertname: RaftKvValuesCorrupt
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, instance: db1}
            exp_annotations:
              summary: db1 has found a corrupt value file
              description: >-
                Check its disk, and start any member that is down so that it can send copies.
          - exp_labels: {severity: critical, instance: db2}
            exp_annotations:
              summary: db2 has found a corrupt value file
              description: >-
                Check its disk, and start any member that is down so that it can send copies.
      - alertname: RaftKvValuesCorrupt
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, instance: db1}
            exp_annotations:
              summary: db1 has found a corrupt value file
              description: >-
                Check its disk, and start any member that is down so that it can send copies.
