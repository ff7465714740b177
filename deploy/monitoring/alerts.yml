# Alert rules for raft-kv. They assume one Prometheus job per cluster, with a name that starts with
# "raft-kv". After a change, run `promtool test rules alerts.test.yml`.
# `raft-cli manual when-an-alert-fires` says what to do about each alert.
groups:
  - name: raft-kv
    rules:
      - alert: RaftKvNoLeader
        expr: |
          max by (job) (raft_kv_has_leader) == 0
          or max by (job) (up{job=~"raft-kv.*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader and serves no writes"
          description: Run raft-cli doctor, and bring a majority of the voters back.

      - alert: RaftKvCannotLoseAnotherNode
        expr: |
          sum by (job) (raft_kv_ready * raft_kv_is_voter)
            <= floor(max by (job) (raft_kv_voters > 2) / 2) + 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no voter to spare"
          description: Restart or replace the missing voters before any other maintenance.

      - alert: RaftKvNodeDown
        expr: up{job=~"raft-kv.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Check its process, its log and the network.

      - alert: RaftKvNodeNotReady
        expr: raft_kv_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: raft-cli status gives the reason.

      - alert: RaftKvPeerUnreachable
        expr: raft_kv_peer_up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not in contact with node {{ $labels.peer }}"
          description: If that node is up, check the firewall and the certificates.

      - alert: RaftKvFrequentLeaderChanges
        expr: max by (job) (increase(raft_kv_leader_changes_total[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} keeps changing its leader"
          description: Run raft-cli doctor. raft-cli bundle has the reason for each election.

      - alert: RaftKvFollowerLagging
        expr: raft_kv_follower_lag_entries > 50000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.peer }} lags behind the leader {{ $labels.instance }}
          description: Check the disk of the follower and its network.

      - alert: RaftKvDiverged
        expr: raft_kv_alarm{alarm="diverged"} == 1
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} is held, because its state differs from that of the majority
          description: >-
            Keep its data directory and a raft-cli bundle for a bug report, and start it empty with
            --no-bootstrap.

      - alert: RaftKvStatesDiffer
        expr: max by (job) (raft_kv_divergence_suspects) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The nodes of {{ $labels.job }} disagree about the state of the store
          description: raft-cli doctor names the nodes, and says what to do.

      # Every node reports how many nodes it knows to hold such writes.
      - alert: RaftKvLostWrites
        expr: max by (job) (raft_kv_lost_writes) > 0
        labels:
          severity: critical
        annotations:
          summary: A node of {{ $labels.job }} holds committed writes that the majority lacks
          description: >-
            Keep the data directory of that node, which raft-cli doctor names. See
            raft-cli manual lost-writes.

      - alert: RaftKvUnconfirmed
        expr: raft_kv_unconfirmed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is unconfirmed, so its vote may not count"
          description: Start all voters, or run raft-cli recover.

      - alert: RaftKvDiskFailing
        expr: raft_kv_alarm{alarm=~"disk_full|disk_hung|slow"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.alarm }}"
          description: Free some space, or check the device.

      - alert: RaftKvValuesCorrupt
        # A repair can end between two scrapes, and the disk is suspect all the same.
        expr: raft_kv_corrupt_value_files > 0 or increase(raft_kv_corrupt_reads_total[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has found a corrupt value file"
          description: Check its disk, and start any member that is down so that it can send copies.

      - alert: RaftKvJournalCorrupt
        expr: raft_kv_corrupt_journal == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has a corrupt journal file"
          description: Do not restart it before it has replaced the file. Take a backup.

      - alert: RaftKvQuotaExceeded
        expr: max by (job) (raft_kv_alarm{alarm="quota"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has reached its quota and rejects writes that add data"
          description: >-
            Delete keys, or raise the limit that raft-cli doctor names. The alarm then clears.

      - alert: RaftKvQuotaNearlyUsed
        expr: max by (job) (raft_kv_store_used_bytes / raft_kv_store_quota_bytes) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has used more than 80 % of its quota"
          description: Delete keys, or raise the limit that raft-cli doctor names.

      - alert: RaftKvHistoryEvicted
        expr: max by (job) (increase(raft_kv_history_evictions_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The capacity of {{ $labels.job }} forces out recent history"
          description: Paged lists and resumed watches may fail. Add memory or disk space.

      - alert: RaftKvUndoCutShort
        expr: raft_kv_undo_reach_seconds and raft_kv_undo_cut_short == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Undo on {{ $labels.instance }} reaches back only {{ $value | humanizeDuration }}
          description: Add disk space, raise --undo-size or the quota, or lower --undo-retention.

      - alert: RaftKvSlowFsync
        expr: histogram_quantile(0.99, rate(raft_kv_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: Give the data directory a faster disk, or one of its own.

      - alert: RaftKvSlowCommits
        expr: histogram_quantile(0.99, rate(raft_kv_commit_duration_seconds_bucket[5m])) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader {{ $labels.instance }} commits slowly
          description: raft-cli doctor shows whether the disks or the network are the cause.

      - alert: RaftKvRequestsFailing
        expr: |
          sum by (job, instance) (rate(raft_kv_requests_total{outcome="failed"}[5m]))
            / sum by (job, instance) (rate(raft_kv_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails more than 5 % of its requests"
          description: Look for overload, lost leaders and alarms on the dashboard.

      - alert: RaftKvMemoryShort
        expr: >-
          raft_kv_load_shedding_active{step="refuse_work"} == 1
          or increase(raft_kv_load_shedding_steps_total{step="refuse_work"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has refused work for lack of memory"
          description: Find the cause with raft-cli top, or add memory.

      - alert: RaftKvConnectionsNearLimit
        expr: raft_kv_client_connections / raft_kv_client_connections_max > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has used more than 80 % of its connections"
          description: Find the client that leaks connections, or raise --max-connections.

      # The minimum, because a node that lags has an older report. The upper bound ends the alert
      # for an archiver that was retired; RaftKvBackupTooOld takes over unless other backups exist.
      - alert: RaftKvArchiveBehind
        expr: min by (job) (raft_kv_backup_age_seconds{kind="continuous"}) > 5 * 60 <= 26 * 3600
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.job }} is more than 5 minutes behind
          description: Check that raft-cli backup --follow runs, and read its log.

      # Only nodes with --archive report this. A restored cluster starts without a report.
      - alert: RaftKvArchiveMissing
        expr: max by (job) (raft_kv_archive_missing) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No archiver has reported a backup of {{ $labels.job }}
          description: Start raft-cli backup --follow, or read its log.

      # A daily backup may be two hours late. A cluster that never had a backup has no such series.
      - alert: RaftKvBackupTooOld
        expr: min by (job) (raft_kv_backup_age_seconds) > 26 * 3600
        labels:
          severity: critical
        annotations:
          summary: The last backup of {{ $labels.job }} is more than 26 hours old
          description: Run raft-cli backup now, and repair the archiver or the scheduled backup.

      - alert: RaftKvCertificateExpiresSoon
        expr: raft_kv_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 30
            days
          description: Replace the files. The node reloads them without a restart.

      - alert: RaftKvMixedVersions
        expr: count by (job) (count by (job, version) (raft_kv_build_info)) > 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} runs several versions of raft-kv"
          description: Finish the upgrade, one node at a time.
