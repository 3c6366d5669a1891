# For Prometheus, as the chart's PrometheusRule has them too. Metrics carry the labels job="vmemkv" and `release`.
# docs/operations.md says of each what to do; tests/external/alerts.py that it fires when it should, and only then.
groups:
  - name: vmemkv
    rules:
      - alert: VmemkvNoLeader
        expr: max by (namespace, release) (vmemkv_router_leads{job="vmemkv"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The routers of {{ $labels.release }} have no leader
          description: Most of them do not run, or do not reach each other. Servers stop to serve when their lease ends.
      - alert: VmemkvServerDown
        expr: max by (namespace, release) (vmemkv_router_nodes{job="vmemkv", state="down"}) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} servers of {{ $labels.release }} are down'
          description: Their keys are out of reach. `vmemkv status` says which they are.
      - alert: VmemkvReadOnly
        expr: vmemkv_engine_state{job="vmemkv", state="read-only"} == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} takes no writes: a sync of its disk has failed'
          description: Look at the drive, then restart the server. Nothing acknowledged is lost.
      - alert: VmemkvDiskFull
        expr: vmemkv_engine_state{job="vmemkv", state="disk-full"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full, and puts are refused
          description: Delete something, add a server or enlarge the volume. Writes resume by themselves.
      - alert: VmemkvMemoryFull
        expr: vmemkv_engine_state{job="vmemkv", state="memory-full"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The index of {{ $labels.instance }} takes all of its memory, and new keys are refused
          description: Add a server, give it more memory or delete keys. New keys are taken again by themselves.
      - alert: VmemkvDamagedRecords
        expr: increase(vmemkv_engine_corrupt_reads_total{job="vmemkv"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has read damaged records'
          description: The drive returns other bytes than were written. `vmemkv node verify` lists them all.
      - alert: VmemkvCheckpointsFail
        expr: increase(vmemkv_engine_checkpoints_failed_total{job="vmemkv"}[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Checkpoints of {{ $labels.instance }} fail
          description: Its log grows and a restart takes longer. The server's log says why.
      - alert: VmemkvNotScraped
        expr: up{job="vmemkv"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: The process has ended or is cut off. Read the end of its log.
      - alert: VmemkvNotServing
        expr: vmemkv_ready{job="vmemkv"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} runs and does not serve'
          description: It recovers, waits for a router or was removed. Its page /readyz says which.
      - alert: VmemkvNotHealthy
        expr: min by (namespace, release) (vmemkv_router_healthy{job="vmemkv"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.release }} needs an operator'
          description: '`vmemkv status` and the status page of any router say what is wrong and what to do.'
      - alert: VmemkvCertificateEnds
        expr: >-
          vmemkv_certificate_seconds_left{job="vmemkv"} < 14 * 86400
          or vmemkv_router_certificate_seconds_left{job="vmemkv"} < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}
          description: Nobody talks to the process afterwards. Renewed files are taken over without a restart.
      - alert: VmemkvDiskFilling
        expr: vmemkv_engine_value_live_bytes{job="vmemkv"} / vmemkv_engine_disk_capacity_bytes{job="vmemkv"} > 0.7
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Live data takes {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }}
          description: The fuller it is, the more is copied for each byte written. Add a server, or enlarge the volume.
      - alert: VmemkvMemoryFilling
        expr: vmemkv_engine_index_bytes{job="vmemkv"} / vmemkv_engine_index_budget_bytes{job="vmemkv"} > 0.85
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The index of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its memory
          description: At 100 % new keys are refused. Add a server, or give it more memory.
      - alert: VmemkvSlowDisk
        expr: >-
          rate(vmemkv_engine_wal_fsync_seconds_total{job="vmemkv"}[5m])
          / rate(vmemkv_engine_wal_fsyncs_total{job="vmemkv"}[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A sync of the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }}
          description: Every write waits for one. The drive is worn, throttled or shared with others.
      - alert: VmemkvOverloaded
        expr: >-
          rate(vmemkv_rpc_shed_total{job="vmemkv"}[5m]) > 0
          or rate(vmemkv_rpc_buffer_shed_total{job="vmemkv"}[5m]) > 0
          or rate(vmemkv_router_shed_total{job="vmemkv"}[5m]) > 0
          or rate(vmemkv_router_buffer_shed_total{job="vmemkv"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} refuses calls: too many are under way, or too much is unread'
          description: Spread the load over more servers, or send less at a time.
