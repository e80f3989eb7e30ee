# Alert rules for Prometheus. Each rule says what to do. The durations assume a cluster with default settings.
groups:
  - name: shoal
    rules:
      - alert: ShoalDaemonDown
        expr: up{job="shoal"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The daemon on {{ $labels.instance }} is not responding
          action: On that host, run "systemctl status shoald" and "journalctl -u shoald -n 50". Containers keep running without the daemon.
      - alert: ShoalNoLeader
        expr: absent(swarm_manager_leader{job="shoal"} == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The cluster has no reachable leader, so it accepts no changes
          action: Run "shoal info" on each manager. Start the managers that are stopped, and unlock the managers that are locked. A cluster needs a majority of its managers.
      - alert: ShoalManagerLost
        expr: max(shoal_raft_members{job="shoal"}) - sum(swarm_node_manager{job="shoal"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} managers are unreachable"
          action: Run "shoal node ls". Start the manager again, or replace it with "shoal node promote NODE --demote MANAGER".
      - alert: ShoalNodeDown
        expr: max(swarm_manager_nodes{job="shoal",state="down"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes are down, and their tasks are replaced on other nodes where possible"
          action: Run "shoal node ls". Start the nodes that are down, or remove them with "shoal node rm NODE".
      - alert: ShoalTasksMissing
        expr: max by (service) (shoal_service_tasks_desired{job="shoal"} - shoal_service_tasks_running{job="shoal"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} tasks of service {{ $labels.service }} are not running"
          action: Run "shoal service why {{ $labels.service }}".
      - alert: ShoalUpdatePaused
        expr: max by (state) (shoal_service_updates{job="shoal",state=~"paused|rollback_paused"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Updates of {{ $value }} services were paused because new tasks failed
          action: Run "shoal doctor" to list the services. "shoal service rollback SERVICE" restores the previous version.
      - alert: ShoalBackupFailed
        expr: max by (of, volume) (shoal_backup_failed{job="shoal"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The last backup of {{ if $labels.volume }}volume {{ $labels.volume }}{{ else }}the cluster{{ end }} failed
          action: Run "shoal doctor" to see the error.
      - alert: ShoalBackupOverdue
        expr: max by (of, volume) (shoal_backup_overdue{job="shoal"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The scheduled backup of {{ if $labels.volume }}volume {{ $labels.volume }}{{ else }}the cluster{{ end }} is overdue
          action: Run "shoal doctor" to see when the last backup was made.
      # The kinds of problems that no other rule covers.
      - alert: ShoalProblem
        expr: max by (kind, type, name) (shoal_problems{job="shoal",kind=~"crash-loop|repeated-failures|out-of-memory|job-failed|disk-full|memory-full|processes-full|engine|self-test|silent-task|volume|replication|certificate|route|connection|entry-address|image|manager|unchecked"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Problem of {{ $labels.type }} {{ $labels.name }}: {{ $labels.kind }}"
          action: Run "shoal doctor" to see the cause and the remedy.
      - alert: ShoalClockWrong
        expr: max by (node) (abs(shoal_manager_clock_ahead_seconds{job="shoal"})) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The clock of manager {{ $labels.node }} differs by {{ $value | printf "%.0f" }} s from the leader's clock
          action: Run "timedatectl" on both hosts, and run "timedatectl set-ntp true" on the host whose time is wrong.
      - alert: ShoalNetworkProblem
        expr: shoal_network_problems{job="shoal"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Networks on {{ $labels.instance }} have {{ $value }} problems
          action: Run "shoal doctor" to list the problems.
      - alert: ShoalNetworkBehind
        expr: shoal_network_reconcile_lag_seconds{job="shoal"} > 30
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The network rules on {{ $labels.instance }} are {{ $value | printf "%.0f" }} s out of date, so connections may go to stopped tasks
          action: Run "shoal network diff NODE" and check "journalctl -u shoald" on that host.
      - alert: ShoalConnectionsFull
        expr: shoal_network_conntrack_entries{job="shoal"} / (shoal_network_conntrack_entries_limit{job="shoal"} > 0) > 0.9
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The connection tracking table on {{ $labels.instance }} is almost full, so the kernel will soon drop new connections
          action: Raise the limit on that host, for example with "sysctl -w net.netfilter.nf_conntrack_max=1000000".
