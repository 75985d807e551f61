# Alert rules for Cairn. Every namenode says what it last saw of the whole cluster (dfs_namenode_cluster_*), so the worst of them counts.
# Load with `rule_files` in prometheus.yml; scrape `http://NAMENODE:9870/metrics` and the gateways of the datanodes.
# dfs_namenode_cluster_finding holds the findings of `dfs status`. The other rules add thresholds and trends.
# `page`: somebody has to get up now. `warn`: it can wait until the morning. Each says what to do; `dfs status` names the nodes.
groups:
  - name: cairn
    rules:
      - alert: CairnDataUnavailable
        expr: max(dfs_namenode_cluster_finding{code="data-unavailable"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} chunks have no live replica, or too few fragments: files cannot be read"
          description: "Start the dead datanodes (dfs status names them). Data that is still unavailable then is damaged: dfs fsck names the files."
      - alert: CairnDataLost
        expr: max(dfs_namenode_cluster_finding{code="data-lost"}) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} chunks have lost bytes"
          description: "dfs fsck names the files; restore them from another copy."
      - alert: CairnDataAtRisk
        expr: max(dfs_namenode_cluster_finding{code="data-at-risk"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} chunks would not survive the loss of one more datanode, host or rack"
          description: "Stop no datanode, and start the dead ones. dfs status says what the data survives, and what the repair waits for."
      - alert: CairnDoesNotAnswer
        expr: min(sum without (code) (dfs_namenode_cluster_finding{code=~"no-answer|no-quorum|no-leader"})) > 0 or absent(dfs_namenode_cluster_answers)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The cluster does not answer: nothing can be read or changed"
          description: "No namenode can reach a leader, or none is scraped. Start the namenodes that are down: a majority has to run."
      - alert: CairnSomethingFails
        expr: max by (code) (dfs_namenode_cluster_finding{code=~"data-unavailable|data-lost|metadata-out-of-date|in-recovery|no-datanode|metadata-full|cluster-full|too-few-datanodes|most-probes-fail|certificate-expired"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Something cannot be read or written: {{ $labels.code }}"
          description: "dfs status and the console say what to do, and docs/guide/troubleshooting.md explains the code."
      # These pass by themselves, or have an earlier alert with its own threshold.
      - alert: CairnWarningLasts
        expr: max by (code) (dfs_namenode_cluster_finding{code=~"new-leader|margin-unknown|repair-delayed|misplaced|datanode-late|datanode-stopped|datanode-in-maintenance|namenode-unsound|namenode-joining|client-stalled"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 4h
        labels: {severity: warn}
        annotations:
          summary: "dfs status has reported {{ $labels.code }} for 4 hours"
          description: "dfs status and the console say what to do, and docs/guide/troubleshooting.md explains the code."
      - alert: CairnNeedsOperator
        expr: max by (code) (dfs_namenode_cluster_finding{code=~"unplaceable|probes-fail|volume-unencrypted|decommission-blocked|deleted-data-lost|snapshot-refused|time-ahead"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 30m
        labels: {severity: warn}
        annotations:
          summary: "dfs status reports {{ $labels.code }}"
          description: "dfs status and the console say what to do, and docs/guide/troubleshooting.md explains the code."
      - alert: CairnUnderReplicated
        expr: max(dfs_namenode_cluster_finding{code="under-replicated"}) > 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} chunks have fewer replicas or fragments than they should, for a quarter of an hour"
          description: "Repair is automatic if enough datanodes are available; the first page of the console says how long that takes."
      # What is written while a datanode is away for maintenance may have to wait for it, unless another one is dead.
      - alert: CairnRepairStands
        expr: max(dfs_namenode_cluster_chunks_under_replicated) > 0 and max(max_over_time(dfs_namenode_cluster_copies_running[10m])) == 0 and (max(dfs_namenode_cluster_datanodes_away) == 0 or max(dfs_namenode_cluster_datanodes_dead) > 0) unless max(dfs_namenode_cluster_chunks_delayed) >= max(dfs_namenode_cluster_chunks_under_replicated)
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} chunks lack replicas or fragments, and no copy is running: another failure may lose data"
          description: "There are too few datanodes, or they are full. Start the dead ones, or add some; dfs status says which."
      - alert: CairnChunksMisplaced
        expr: max(dfs_namenode_cluster_chunks_misplaced - dfs_namenode_cluster_stripes_misplaced or dfs_namenode_cluster_chunks_misplaced) > 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} chunks have their replicas in too few racks or hosts"
          description: "dfs status shows the time left. Raise background_bandwidth (dfs admin settings), or add space to the other racks and hosts."
      - alert: CairnStripesMisplaced
        expr: max(dfs_namenode_cluster_stripes_misplaced) > 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} stripes have too many fragments on one datanode, host or rack, and survive fewer failures"
          description: "rs-K-M needs K + M datanodes with space, and at most M fragments on a host or rack. Start or add datanodes, or choose a narrower code (dfs storage set)."
      - alert: CairnBackgroundWorkStalled
        expr: max by (kind) (dfs_namenode_cluster_job_backlog_bytes) > 0 and on () max(dfs_namenode_cluster_job_bytes_per_second) == 0 and on () max(dfs_namenode_cluster_paused) == 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "The {{ $labels.kind }} job has a backlog, and no background work makes progress"
          description: "Check dfs status for failed jobs and for full or dead datanodes, and read the leader's log."
      - alert: CairnReportsPending
        expr: max(dfs_namenode_cluster_finding{code="reports-pending"}) > 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "The leader has not verified the replicas of {{ $value }} datanodes"
          description: "Lost replicas may go unnoticed. Check the leader's load, and whether datanodes keep restarting."
      - alert: CairnScrubBehind
        expr: max(dfs_namenode_cluster_oldest_unscrubbed_seconds) > 60 * 86400
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "A replica has not been scrubbed for {{ $value | humanizeDuration }}"
          description: "Damage to data that is never read goes unnoticed. Raise scrub_rate_per_volume on the datanodes."
      - alert: CairnNamenodeSilent
        expr: max(dfs_namenode_cluster_finding{code="namenode-down"}) > 0 and max(dfs_namenode_cluster_answers) == 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} namenodes do not answer: the next loss may stop the cluster"
          description: "Everything works. Start them; if a disk is lost, see \"Replace a namenode\" in docs/guide/operations.md."
      - alert: CairnNamenodeDiskLow
        expr: max(dfs_namenode_cluster_finding{code="namenode-disk-low"}) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} namenodes have less than their reserve free: when they are a majority, only removing works"
          description: "Free space on their disks (dfs status names them), or remove files from the cluster."
      - alert: CairnDatanodeDead
        expr: max(dfs_namenode_cluster_finding{code=~"datanode-dead|datanode-unneeded"}) > 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} datanodes are dead"
          description: "Their chunks are being re-replicated if there is space. Start them, or take them out: dfs datanode decommission, then forget."
      - alert: CairnDatanodeUnreachable
        expr: max(dfs_namenode_cluster_finding{code="datanode-unreachable"}) > 0
        for: 1m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} datanodes send heartbeats, but cannot exchange data"
          description: "dfs status names them. Check their firewall and MTU; they return by themselves."
      - alert: CairnClientBlocksOthers
        expr: max by (client) (dfs_namenode_cluster_client_blocking_seconds) > 30
        labels: {severity: page}
        annotations:
          summary: "Client {{ $labels.client }} does not return a directory that other clients need"
          description: "dfs client ls shows what it holds and who waits. dfs client evict ends its session."
      - alert: CairnClientStalled
        expr: max by (client) (dfs_namenode_cluster_client_stalled_seconds) > 60
        labels: {severity: warn}
        annotations:
          summary: "Client {{ $labels.client }} cannot commit its changes"
          description: "Other clients do not see them yet. dfs client ls shows the cause; check that its machine reaches the datanodes."
      - alert: CairnVolumeFailed
        expr: max(dfs_namenode_cluster_finding{code="volume-failed"}) > 0
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} datanode disks have failed"
          description: "Their chunks are being re-replicated. Replace the disk, or take its directory out of `volumes`, and restart the datanode; dfs status says which."
      - alert: CairnVolumeHangs
        expr: max(dfs_namenode_cluster_finding{code="volume-hanging"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} datanode disks do not answer"
          description: "Their chunks are not re-replicated while they may still recover. Stop the datanode, or take the directory out of `volumes`; dfs status says which."
      - alert: CairnDatanodeFull
        expr: max(dfs_namenode_cluster_finding{code="datanode-full"}) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} datanodes are almost full, and accept no new data"
          description: "Writes fail when too few datanodes have space. dfs status shows what occupies it. Free some, or add disks or datanodes."
      - alert: CairnFull
        expr: min(dfs_namenode_cluster_available_bytes) / max(dfs_namenode_cluster_capacity_bytes) < 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "Less than a tenth of the space is left"
          description: "Remove files, or add disks or datanodes: replicas move to them automatically."
      - alert: CairnFullInADay
        expr: predict_linear(dfs_namenode_cluster_available_bytes[6h], 86400) < 0
        for: 30m
        labels: {severity: warn}
        annotations:
          summary: "At the current rate, the cluster will be full within a day"
          description: "dfs du finds what is large; the console shows what changes."
      - alert: CairnBadBlocks
        expr: increase(dfs_datanode_bad_blocks_total[1h]) > 0
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} found bad blocks: its disk may be failing"
          description: "They are replaced from good replicas. If this continues, decommission the datanode and replace the disk."
      - alert: CairnElections
        expr: max(max_over_time(dfs_namenode_cluster_term[1h])) - min(min_over_time(dfs_namenode_cluster_term[1h])) > 3
        labels: {severity: warn}
        annotations:
          summary: "The leader changed more than three times in an hour"
          description: "A namenode is overloaded, its disk is slow, or the network between them is bad; their logs say why they stood for election."
      # A namenode that is cut off keeps exporting its last values. `and ...answers == 1` leaves those out.
      - alert: CairnNamenodeUnsound
        expr: max by (namenode) (dfs_namenode_cluster_namenode_unsound and ignoring (namenode) dfs_namenode_cluster_answers == 1) > 0
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "Namenode {{ $labels.namenode }} reports a fault, lags or is unreachable"
          description: "dfs status shows the cause. Check its log, disk and network. If its state is damaged, see \"Replace a namenode\" in docs/guide/operations.md."
      - alert: CairnDatanodeRefused
        expr: max(dfs_namenode_cluster_finding{code="datanode-refused"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 1m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} datanode processes were refused"
          description: "dfs status gives each address and reason. If two processes share one identity, stop the copy."
      - alert: CairnDatanodeAhead
        expr: max(dfs_namenode_cluster_finding{code="metadata-out-of-date"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} datanodes hold chunks that are newer than the metadata"
          description: "The namenodes were started from an older copy of their state. Stop them, and restore that copy with dfs namenode recover."
      - alert: CairnBackupOld
        expr: time() - max(dfs_namenode_cluster_last_backup_timestamp_seconds > 0) > 26 * 3600
        labels: {severity: warn}
        annotations:
          summary: "The last backup of the metadata is {{ $value | humanizeDuration }} old"
          description: "Check cairn-backup.timer and the journal of its service, or run dfs namenode backup DIR."
      # A new cluster gets one day for the first run of the timer.
      - alert: CairnBackupNeverTaken
        expr: max(dfs_namenode_cluster_last_backup_timestamp_seconds) == 0
        for: 26h
        labels: {severity: warn}
        annotations:
          summary: "The metadata has never been backed up"
          description: "Enable cairn-backup.timer, or run dfs namenode backup DIR."
      - alert: CairnBackupDataUnavailable
        expr: max(dfs_namenode_cluster_finding{code="backup-data-unavailable"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} chunks that only a backup needs have no live replica"
          description: "A recovery from that backup would lose files. Bring back the missing datanodes or volumes, or take a new backup. dfs admin holds lists the backups."
      - alert: CairnCertificateExpiresSoon
        expr: max(dfs_namenode_cluster_finding{code=~"certificate-expiring|certificate-expired"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        labels: {severity: warn}
        annotations:
          summary: "A certificate expires within 30 days"
          description: "dfs status names the node. Check its cairn-agent, or see docs/guide/external-ca.md."
      - alert: CairnCertificateExpiresNow
        expr: min(dfs_namenode_cluster_certificate_expiry_timestamp_seconds and dfs_namenode_cluster_answers == 1) - time() < 2 * 86400
        labels: {severity: page}
        annotations:
          summary: "A certificate expires within 2 days, or has expired"
          description: "A node with an expired certificate cannot be reached. dfs status names the node. Check its cairn-agent, or see docs/guide/external-ca.md."
      - alert: CairnClusterOpen
        expr: max(dfs_namenode_cluster_finding{code="cluster-open"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "Anyone who reaches the cluster can act as its superuser"
          description: "Run dfs admin secure on a namenode's machine: see docs/guide/security.md."
      - alert: CairnMirrorLags
        expr: max by (path) (dfs_namenode_cluster_mirror_lag_seconds) > 3600
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "The mirror of {{ $labels.path }} is more than an hour behind"
          description: "A loss of the source would lose every change since. See the log of dfs mirror run, and docs/guide/mirror.md."
      - alert: CairnQuotaAlmostFull
        expr: max by (path) (dfs_quota_space_used_bytes / dfs_quota_space_limit_bytes) >= 0.9 or max by (path) (dfs_quota_names_used / dfs_quota_names_limit) >= 0.9
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.path }} has used 90 % of a quota"
          description: "Writes there fail at the limit. Delete files or raise it: see docs/guide/quotas.md."
      - alert: CairnQuotasUnreadable
        expr: max(dfs_quota_readable) == 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "Prometheus cannot read the quotas"
          description: "Its token has expired or is not the superuser's. Issue another: see docs/guide/quotas.md."
      - alert: CairnBackupJobOverdue
        expr: time() - max by (name) (dfs_namenode_cluster_backup_job_timestamp_seconds) > 2 * 86400
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "The last backup of the job {{ $labels.name }} is more than two days old"
          description: "See the log of dfs backup run, and docs/guide/file-backup.md. dfs backup rm ends a job that is no longer wanted."
      - alert: CairnExpiryStopped
        expr: max(dfs_namenode_cluster_expiry_suspended + dfs_namenode_cluster_expiry_overdue) > 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "Expiry rules are suspended or overdue"
          description: "Old files are not being deleted. dfs expire ls names the directories: see docs/guide/expiry.md."
      - alert: CairnPaused
        expr: max(dfs_namenode_cluster_finding{code="paused"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 4h
        labels: {severity: warn}
        annotations:
          summary: "Deletion, repair and balancing have been paused for 4 hours"
          description: "Lost replicas are not replaced, and no space is freed. Run dfs admin resume."
      - alert: CairnRecovering
        expr: max(dfs_namenode_cluster_finding{code="in-recovery"} and ignoring (code) dfs_namenode_cluster_answers == 1) > 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "The cluster has been in recovery, and read-only, for an hour"
          description: "Start all datanodes, check the files with dfs fsck, and then run dfs admin end-recovery."
      - alert: CairnUpgradeUnfinished
        expr: max(dfs_namenode_cluster_level_supported and dfs_namenode_cluster_answers == 1) > max(dfs_namenode_cluster_level)
        for: 7d
        labels: {severity: warn}
        annotations:
          summary: "All nodes have supported feature level {{ $value }} for a week, but the cluster does not use it"
          description: "Run dfs admin upgrade once you no longer need to go back to the previous release."
