# The comment above a value is its row in README.md: `helm/values_table.py --write` copies it there.

image:
  # Where the image is; docker/README.md says how to build and push it
  repository: vmemkv
  # Its tag, also with a digest (`0.1.0@sha256:..`). Empty: the chart's `appVersion`
  tag: ""
  # `Always`, `IfNotPresent` or `Never`
  pullPolicy: IfNotPresent
  # Names of secrets with which it is pulled
  pullSecrets: []

# What names begin with. Empty: the release's name, with `vmemkv` in it
fullnameOverride: ""

log:
  # A level or a filter, such as `info,vmemkv_engine=debug`
  level: info
  # `json` or `text`
  format: json

# Traces of requests, for OpenTelemetry.
traces:
  # The collector, which takes OTLP by gRPC: `http://otel-collector.monitoring:4317`. Empty: no traces
  endpoint: ""
  # How many requests are traced, from 0 to 1, of those whose callers have not decided it
  ratio: 0.01

# How clients reach the service: any router answers everything.
service:
  # `ClusterIP`, `NodePort` or `LoadBalancer`. Keep it inside unless there is TLS
  type: ClusterIP
  # Annotations of the service, for a load balancer say
  annotations: {}

# With one of the first two all processes speak TLS, and so must their clients.
tls:
  # A secret with `tls.crt`, `tls.key` and `ca.crt`; the section TLS says which names it needs
  secretName: ""
  # Or an issuer of cert-manager, which makes the secret: `{name: ca, kind: ClusterIssuer}`
  issuer: {}
  # With an issuer: further names of the service, such as that of a load balancer
  names: []
  # Clients need a certificate. Off: anybody may read and write data, and nothing else
  clientCerts: true

# Of your own, in all pods.
secrets:
  # Names of secrets whose files are in `/etc/secrets/NAME`, for settings that want a file
  files: []
  # Names of secrets whose entries are variables of the environment
  environment: []

router:
  # 1, 3 or 5: three bear the loss of one, five of two. See "More routers" before you change it
  replicas: 3
  # Settings of the section `router`, as `vmemkv config` lists them; addresses and `data` are the chart's
  config: {balance: true}
  storage:
    # Size of each router's volume: it holds the shard map and its log
    size: 2Gi
    # Storage class. Empty: the cluster's default
    className: ""
  # Requests and limits of each router
  resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 1Gi}}
  # How long a router may take to end
  terminationGracePeriodSeconds: 45
  # Annotations of the pods
  podAnnotations: {}
  # Labels that a node must have
  nodeSelector: {}
  # Taints of nodes that are accepted
  tolerations: []
  # Affinity, beside the spread over nodes and zones. Empty: not on a node with another one, if possible
  affinity: {}
  # Priority class of the pods
  priorityClassName: ""

server:
  # How many servers. If there are to be fewer, those that go are drained first: see "Fewer servers"
  replicas: 3
  # How long that may take. Give `helm upgrade` the same time: `--timeout 1h`
  drainSeconds: 3600
  # Settings of the section `server`, as `vmemkv config` lists them; addresses and `data` are the chart's
  config: {}
  storage:
    # Size of each server's volume; at most 70 % of it should be live data
    size: 20Gi
    # Storage class, of local NVMe drives at best. Empty: the cluster's default
    className: ""
  # Requests and limits of each server. The memory limit bounds the index: 20 to 25 bytes for a short key
  resources: {requests: {cpu: 250m, memory: 1Gi}, limits: {memory: 1Gi}}
  # How long a server may take to end, with a last checkpoint. One that is killed loses nothing, but starts later
  terminationGracePeriodSeconds: 120
  # Annotations of the pods
  podAnnotations: {}
  # Labels that a node must have
  nodeSelector: {}
  # Taints of nodes that are accepted
  tolerations: []
  # Affinity, beside the spread over nodes and zones. Empty: not on a node with another one, if possible
  affinity: {}
  # Priority class of the pods
  priorityClassName: ""

# What if routers, or servers, cannot be spread evenly over the nodes: `ScheduleAnyway`, or `DoNotSchedule` to wait
whenNotSpread: ScheduleAnyway

# Copies of the whole cluster, for `vmemkv backup restore`.
backup:
  # When one is made, as cron has it: `0 3 * * *`. Empty: never
  schedule: ""
  # The volume claim that they are in, made by you. It needs room for two
  claim: ""

networkPolicy:
  # Nobody but those below reaches the pods. It needs a network that knows such policies
  enabled: false
  # Who may read and write, as peers of a NetworkPolicy (`{podSelector: ..}`). Empty: all
  clients: []
  # Who may read metrics and the status page, as such peers. Empty: nobody
  monitoring: []

# What Prometheus Operator and Grafana find by themselves.
metrics:
  # A ServiceMonitor: Prometheus reads the metrics of all processes
  serviceMonitor: false
  # How often
  interval: 30s
  # A PrometheusRule with the alerts that docs/operations.md explains
  alerts: false
  # A ConfigMap with dashboards, for Grafana's sidecar
  dashboards: false
  # Labels of these three, if yours are chosen by any, such as `{release: prometheus}`
  labels: {}

podSecurityContext:
  # The processes never run as root
  runAsNonRoot: true
  # Their user. `null` where the cluster chooses one, such as OpenShift; the same for the groups
  runAsUser: 10001
  # Their group
  runAsGroup: 10001
  # The group that owns the volumes
  fsGroup: 10001
  # `Always` looks at every file of a volume at each start
  fsGroupChangePolicy: OnRootMismatch
  # System calls that are allowed
  seccompProfile: {type: RuntimeDefault}
