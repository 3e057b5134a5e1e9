# Every value with its default. A line of two dashes stands above each: README.md is made from them.

# -- How many nodes run. To shrink, change it with `helm upgrade`: a job then has the nodes that go hand over what they hold. `kubectl scale` runs no such job.
replicas: 3

# -- Replaces the chart's name in the names of objects.
nameOverride: ""
# -- Replaces the whole name of objects; at most 45 characters, since pods, claims and services are named after it.
fullnameOverride: ""
# -- The cluster's DNS domain, in which nodes find each other.
clusterDomain: cluster.local

image:
  # -- Where the image is; build it from the repository's Dockerfile.
  repository: rollcall
  # -- Its tag; empty: the chart's appVersion.
  tag: ""
  # -- A digest (`sha256:…`), which wins over the tag.
  digest: ""
  # -- When the image is pulled.
  pullPolicy: IfNotPresent
# -- Names of secrets for a private registry.
imagePullSecrets: []

cluster:
  # -- Name of the cluster; a node with another one is turned away.
  name: rollcall
  # -- How many nodes found the cluster when it is first made: pods 0 to this less one. Leave it as it was at the installation; nodes beyond it join.
  bootstrapNodes: 3
  # -- How many partitions the space of client ids has; fixed when the cluster is first made.
  partitions: 6
  # -- How many nodes hold a copy of each partition.
  copies: 3
  tls:
    # -- Mutual TLS between nodes, beside the cluster's secret.
    enabled: false
    # -- A secret with `ca.crt`, `tls.crt` and `tls.key`, valid for every pod's DNS name. Empty with cert-manager.
    secretName: ""
    # -- Let cert-manager make that secret with the issuer of `certManager.issuerRef`.
    certManager: false

secrets:
  # -- A secret of yours with the keys `cluster-secret` and `admin-password`. Empty: made at the first installation and kept from then on. Needed where the chart is rendered without a cluster (`helm template`, GitOps), since each rendering would make new ones. `admin-password` has to be the one that `admin` has: hooks ask with it.
  existingSecret: ""

# -- Accounts made when the cluster is first formed, beside `admin`: `username`, `role` (admin, operator, viewer, client), and `password` or `existingSecret` with `name` and `key`. With neither, a password is made and kept in the chart's secret under `user-<username>`.
users: []

# -- Further settings by section and key, as in the configuration reference; those that the chart sets itself are refused, and secrets: these come as `secretFiles` or `extraEnv`.
config: {}

# -- Further environment variables of the nodes, in the form of a container's `env`; a setting's variable wins over `config`.
extraEnv: []

# -- Names of secrets whose keys are files for the nodes, below `/etc/rollcall/files/<name>/`: what `config` names as `auth.jwt.secret_file`, `auth.http.ca_file` and the like.
secretFiles: []

listeners:
  # -- Address that all listeners bind; `[::]` for IPv6 and dual stack.
  address: 0.0.0.0
  # -- MQTT over WebSocket on port 8083.
  ws: true

tls:
  # -- MQTT over TLS (8883), over secure WebSocket (8084), and HTTPS (8443) for clients.
  enabled: false
  # -- Take the ports without TLS out of the services; pods of this release still reach them.
  only: false
  # -- A secret with `tls.crt` and `tls.key`. Empty with cert-manager.
  secretName: ""
  # -- Let cert-manager make that secret with the issuer of `certManager.issuerRef`.
  certManager: false
  # -- DNS names on that certificate, beside those of the services.
  dnsNames: []
  # -- A secret with `ca.crt`: clients must show a certificate signed by it.
  clientCaSecretName: ""

certManager:
  issuerRef:
    # -- The issuer's name.
    name: ""
    # -- Its kind.
    kind: Issuer
    # -- Its API group.
    group: cert-manager.io

service:
  mqtt:
    # -- Type of the service for devices.
    type: ClusterIP
    # -- Annotations of it.
    annotations: {}
    # -- `Local` keeps the devices' addresses, `Cluster` uses every machine. Empty: `Local` for a LoadBalancer, else `Cluster`.
    externalTrafficPolicy: ""
    # -- Address ranges that may use a LoadBalancer.
    loadBalancerSourceRanges: []
  http:
    # -- Type of the service for the status query.
    type: ClusterIP
    # -- Annotations of it.
    annotations: {}
    # -- The same for those who ask.
    externalTrafficPolicy: ""
    # -- Address ranges that may use a LoadBalancer.
    loadBalancerSourceRanges: []

persistence:
  # -- Size of each node's claim. Persistent sessions may hold a quarter of it, 4 GiB at most, unless `config.limits.inbox_bytes` is set.
  size: 8Gi
  # -- Its storage class; empty: the cluster's default. Logs are synced before anything is acknowledged, so its sync time is the time of a CONNECT.
  storageClass: ""
  # -- Its access modes.
  accessModes: [ReadWriteOnce]
  # -- What becomes of the claims of pods that are scaled away: `Retain` or `Delete`. A node that left cannot use its data again, so its claim has to go before its pod may come back; with `Delete`, `kubectl scale` destroys data.
  whenScaled: Retain

# -- Processor and memory of a node.
resources:
  requests:
    cpu: 500m
    memory: 512Mi

# -- `preferred`, `required` or `off`: no two nodes on one machine.
antiAffinity: preferred
topologySpread:
  # -- Spread nodes over the values of this label of machines; empty: not.
  key: topology.kubernetes.io/zone
  # -- `ScheduleAnyway` or `DoNotSchedule`.
  whenUnsatisfiable: ScheduleAnyway
# -- The label of the pod that names its zone, by which replicas are spread (Kubernetes 1.35 copies `topology.kubernetes.io/zone` to pods; otherwise something of yours must). Empty: each node is a zone of its own.
zonePodLabel: ""
# -- Machines that may run nodes.
nodeSelector: {}
# -- Taints that nodes tolerate.
tolerations: []
# -- Replaces the affinity that `antiAffinity` makes.
affinity: {}
# -- Priority class of the pods.
priorityClassName: ""
# -- Annotations of the pods.
podAnnotations: {}
# -- Labels of the pods.
podLabels: {}

podDisruptionBudget:
  # -- How many nodes may be evicted at a time. More than one can cost the quorum of three.
  maxUnavailable: 1

shutdown:
  # -- Seconds between the pod's removal from the services and the drain, so that no client is sent to a node that stops.
  delaySeconds: 5
  # -- Seconds until a node that still drains is killed, the delay included.
  graceSeconds: 60

preflight:
  # -- Before an upgrade changes anything, one job pulls the image and another checks the settings. Switch it off where the same upgrade makes secrets of yours that the settings name.
  enabled: true
  # -- Seconds that each of them has. Give more where a pod may wait long for a machine or an image.
  seconds: 45

test:
  # -- Keep the pod of a `helm test` that has passed, as `helm test --logs` needs it. `helm uninstall` does not remove it.
  keepPod: true

leave:
  # -- Seconds that the job before an upgrade gives the nodes that go to hand over what they hold. Helm waits for five minutes, unless its `--timeout` says more.
  waitSeconds: 900

networkPolicy:
  # -- Keep everybody but the nodes from the ports between nodes, and everybody but the release from the admin port.
  enabled: true
  # -- Who may reach MQTT and HTTP, in the form of a policy's `from`; empty: everybody.
  clientsFrom: []
  # -- Who may reach the admin port beside the release's own pods, in the form of a policy's `from`: Prometheus above all.
  adminFrom: []

serviceAccount:
  # -- Make a service account; it has no rights, and no token is mounted.
  create: true
  # -- Its name; empty: the release's.
  name: ""
  # -- Annotations of it.
  annotations: {}

metrics:
  serviceMonitor:
    # -- Have the Prometheus operator scrape every node.
    enabled: false
    # -- How often.
    interval: 15s
    # -- Labels that your Prometheus selects by.
    labels: {}
  prometheusRule:
    # -- Alert rules for the Prometheus operator.
    enabled: false
    # -- Labels that your Prometheus selects by.
    labels: {}
  dashboards:
    # -- A ConfigMap with the dashboard, as Grafana's sidecar finds it.
    enabled: false
    # -- Labels that your Grafana selects by.
    labels:
      grafana_dashboard: "1"
    # -- Annotations of it, such as a folder.
    annotations: {}
