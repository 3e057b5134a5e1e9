# All values with their defaults. tests/deploy/readme.py generates README.md from the comments that start with two dashes.

# -- Number of nodes. To scale in, change it with `helm upgrade`: a job then moves the data off the removed nodes. `kubectl scale` does not run that job.
replicas: 3

# -- Replaces the chart name in resource names.
nameOverride: ""
# -- Replaces the full resource name. At most 45 characters, because pod, PVC and Service names are derived from it.
fullnameOverride: ""
# -- DNS domain of the Kubernetes cluster, used for node discovery.
clusterDomain: cluster.local

image:
  # -- Image repository. A release's packaged chart defaults to the published image. With the chart from the source tree, build the image from the Dockerfile.
  repository: rollcall
  # -- Image tag. Defaults to the chart's appVersion.
  tag: ""
  # -- Image digest (`sha256:…`). Overrides the tag.
  digest: ""
  # -- Image pull policy.
  pullPolicy: IfNotPresent
# -- Pull secrets for a private registry.
imagePullSecrets: []

cluster:
  # -- Name of the Rollcall cluster. A node with a different cluster name is rejected.
  name: rollcall
  # -- Number of pods, starting at pod 0, that bootstrap the cluster. Additional pods join the existing cluster. A value below 3 grows with `replicas`, up to 3; that restarts the pods.
  bootstrapNodes: 3
  # -- Declares that the cluster exists, which Argo CD and `helm template` cannot detect. They need it to scale in below `cluster.bootstrapNodes`.
  bootstrapped: false
  # -- Number of partitions of the client id space. Fixed at bootstrap.
  partitions: 6
  # -- Number of replicas of each partition at bootstrap. Change it later with `rollcall replicas`.
  copies: 3
  tls:
    # -- Use certificates from your own CA between nodes, in place of those that derive from the cluster secret.
    enabled: false
    # -- Secret with `ca.crt`, `tls.crt` and `tls.key`, valid for every pod's DNS name. Leave empty if you use cert-manager.
    secretName: ""
    # -- Have cert-manager create the node certificate, using `certManager.issuerRef`.
    certManager: false

secrets:
  # -- Existing Secret with the keys `cluster-secret` and `admin-password`. If empty, the chart generates one at the first installation and keeps it. Required if you render the chart without cluster access (`helm template`, GitOps), because each rendering would generate new values. `admin-password` must be the current password of `admin`, because the hooks authenticate with it.
  existingSecret: ""
  # -- Key of the Secret with the cluster secret in use. It must start with `cluster-secret`. Without `existingSecret`, the chart generates each additional key in a separate Secret; see [Rotate the cluster secret](../../docs/operating/rotate-secret.md).
  clusterSecretKey: cluster-secret
  # -- Key of the previous cluster secret, which the nodes also accept during a rotation.
  acceptedClusterSecretKey: ""

# -- Users created at bootstrap, in addition to `admin`. Each has `username`, `role` (admin, operator, viewer, client), and either `password` or `existingSecret` with `name` and `key`. If neither is set, the chart generates a password and stores it in its Secret under `user-<username>`.
users: []

apply:
  # -- A [manifest](../../docs/operating/apply.md) in TOML. A job applies it after each installation, upgrade and rollback. Set it with `--set-file`.
  manifest: ""
  # -- Existing ConfigMap to use instead. Its keys that end in `.toml` form the manifest, in alphabetical order.
  existingConfigMap: ""
  # -- Existing Secret whose keys are the files for `from_file`. The key `passwords.csv` is passed as `--passwords`.
  existingSecret: ""
  # -- Existing Secret whose keys are the variables for `from_env`.
  envSecret: ""
  # -- Delete what the manifest does not list.
  prune: false
  # -- Sections to prune, such as `[rules, sinks]`. If empty, the manifest must have every section that the cluster uses.
  pruneSections: []
  # -- Also prune sinks and sources that have undelivered records.
  discardRecords: false
  # -- Apply the manifest even if connected clients lose access through an allow policy (`--yes`).
  allowLostAccess: false
  # -- Seconds that the job waits for a cluster that is starting or being upgraded.
  waitSeconds: 600
  # -- Timeout of the job, in seconds. Helm itself waits for five minutes, unless its `--timeout` is longer.
  seconds: 3600

# -- Additional settings by section and key, as in the configuration reference. Keys that the chart sets itself are rejected. So are secrets: pass them with `secretFiles` or `extraEnv`. If you expose the console, set `node.console_url` for the links in notifications.
config: {}

# -- Additional environment variables for the nodes, in the format of a container's `env`. A variable for a setting overrides `config`.
extraEnv: []

# -- Names of Secrets to mount under `/etc/rollcall/files/<name>/`, one file per key. Use them for settings such as `auth.jwt.secret_file` and `auth.http.ca_file`.
secretFiles: []

listeners:
  # -- Bind address of all listeners. Use `[::]` for IPv6 or dual stack.
  address: 0.0.0.0
  # -- Enable MQTT over WebSocket on port 8083.
  ws: true
  # -- Enable MQTT over QUIC on UDP port 14567. It needs `tls.enabled`, and a LoadBalancer must support TCP and UDP in one Service.
  quic: false

tls:
  # -- Enable MQTT over TLS (8883), MQTT over secure WebSocket (8084) and HTTPS (8443) for clients.
  enabled: false
  # -- Remove the plaintext ports from the client Services. Pods of this release can still reach them.
  only: false
  # -- Use TLS on the admin port (8081). The Secret also needs `ca.crt`, and the certificate must cover the full DNS names of the pods and the admin Service, as cert-manager's does. To change this on a running cluster, upgrade with `--no-hooks` and the same `replicas`.
  admin: false
  # -- Secret with `tls.crt` and `tls.key`. Leave empty if you use cert-manager.
  secretName: ""
  # -- Have cert-manager create the server certificate, using `certManager.issuerRef`. For a public issuer, use `tls.publicIssuerRef` instead.
  certManager: false
  # -- DNS names on the cert-manager certificate, in addition to those of the Services.
  dnsNames: []
  publicIssuerRef:
    # -- Name of a public ACME issuer, such as Let's Encrypt, which rejects the names of Services. cert-manager then creates a certificate for `tls.dnsNames` alone. With `tls.certManager` or `tls.secretName` too, only clients that request one of those names get it. The issuer needs a DNS-01 solver: HTTP-01 needs port 80 at these names, which the Services of this chart do not have.
    name: ""
    # -- Kind of the public issuer.
    kind: ClusterIssuer
    # -- API group of the public issuer.
    group: cert-manager.io
  # -- Secret with `ca.crt`. If set, clients must present a certificate signed by that CA.
  clientCaSecretName: ""
  # -- Also accept X.509 version 1 client certificates that a trusted CA signed directly.
  clientCertificateV1: false
  # -- More server certificates, such as an RSA one beside an ECDSA one. Each has `secretName`, and `serverNames` if it serves only those names. `tls.clientCaSecretName` and `tls.clientCertificateV1` apply to all.
  extraCertificates: []

certManager:
  issuerRef:
    # -- Name of the issuer.
    name: ""
    # -- Kind of the issuer.
    kind: Issuer
    # -- API group of the issuer.
    group: cert-manager.io

service:
  mqtt:
    # -- Type of the MQTT Service, which devices connect to.
    type: ClusterIP
    # -- Annotations of the MQTT Service.
    annotations: {}
    # -- `Local` preserves the devices' source addresses; `Cluster` routes through every machine. If empty, `Local` for a LoadBalancer and `Cluster` otherwise.
    externalTrafficPolicy: ""
    # -- Source address ranges allowed to reach the MQTT LoadBalancer.
    loadBalancerSourceRanges: []
  http:
    # -- Type of the HTTP Service, which serves status queries.
    type: ClusterIP
    # -- Annotations of the HTTP Service.
    annotations: {}
    # -- Same as `service.mqtt.externalTrafficPolicy`, for HTTP clients.
    externalTrafficPolicy: ""
    # -- Source address ranges allowed to reach the HTTP LoadBalancer.
    loadBalancerSourceRanges: []

persistence:
  # -- Size of each node's PersistentVolumeClaim (PVC). Persistent sessions may use up to a quarter of it, unless `config.limits.inbox_bytes` is set.
  size: 8Gi
  # -- Size of the PVCs after you expanded them directly, because `persistence.size` cannot be changed. The limits for sessions and spools then follow this size. New PVCs still start at `persistence.size`, so expand them too.
  expandedSize: ""
  # -- Storage class; empty uses the cluster's default. Nodes sync their logs before they acknowledge, so the disk's sync latency determines CONNECT latency.
  storageClass: ""
  # -- Access modes of the PVCs.
  accessModes: [ReadWriteOnce]
  # -- What happens to the PVCs of pods removed by scaling in: `Retain` or `Delete`. A removed node cannot reuse its data, so its PVC must be deleted before you scale out again. With `Delete`, `kubectl scale` destroys data.
  whenScaled: Retain

integration:
  # -- Limit for the spools of all sinks and the history together, such as `10Gi`. Every node may store all of it, so the chart rejects a size that does not fit the volume. If empty, the nodes derive it from the volume: 512 MiB on 8 GiB, and 4 GiB from 24 GiB ([details](../../docs/operating/deploy.md#spools-and-sink-secrets)). Leave it empty for an image without data integration.
  spoolSize: ""
  # -- Existing Secret with the credentials of sinks and sources. `file:NAME` in their settings reads the key `NAME`. Changing the Secret's contents needs no restart.
  existingSecret: ""

backup:
  # -- Take [scheduled backups](../../docs/operating/back-up.md#scheduled-backups) with a CronJob. Changing this restarts the nodes. With `secrets.existingSecret`, add the key `backup-token` with at least 32 random characters.
  enabled: false
  # -- Schedule of the CronJob, in UTC.
  schedule: "17 2 * * *"
  # -- Number of backups to keep.
  keep: 7
  # -- Age of the last stored backup, in hours, above which an alert fires. It needs `metrics.prometheusRule.enabled`.
  maxAgeHours: 26
  # -- Timeout of one job with its retries, in seconds.
  seconds: 3600
  # -- Existing PVC for the backups. If empty, the chart creates one, which `helm uninstall` keeps.
  existingClaim: ""
  # -- Size of the created PVC. It should hold one backup more than `backup.keep`.
  size: 8Gi
  # -- Storage class of the created PVC; empty uses the cluster's default.
  storageClass: ""

# -- CPU and memory of each node. Unset limits on retained messages follow `limits.memory`, or else the machine's memory.
resources:
  requests:
    cpu: 500m
    memory: 512Mi

# -- Pod anti-affinity that keeps nodes on separate machines: `preferred`, `required` or `off`.
antiAffinity: preferred
topologySpread:
  # -- Machine label across whose values the pods are spread. Empty disables spreading.
  key: topology.kubernetes.io/zone
  # -- `ScheduleAnyway` or `DoNotSchedule`.
  whenUnsatisfiable: ScheduleAnyway
# -- Pod label that holds the pod's zone, used to spread replicas across zones. Kubernetes 1.35 copies `topology.kubernetes.io/zone` to pods; otherwise you must set the label yourself. If empty, each node is its own zone.
zonePodLabel: ""
# -- Node selector of the pods.
nodeSelector: {}
# -- Tolerations of the pods.
tolerations: []
# -- Affinity of the pods. Overrides `antiAffinity`.
affinity: {}
# -- Priority class of the pods.
priorityClassName: ""
# -- Annotations of all pods. The jobs and the test omit AppArmor profiles and requests for a sidecar.
podAnnotations: {}
# -- Labels of the nodes' pods.
podLabels: {}
# -- Fields that override the security context of all pods, such as `runAsUser`, `runAsGroup` and `fsGroup`, which are 10001 by default.
podSecurityContext: {}
# -- Omit the default user and group ids, for a platform that assigns `runAsUser` and `fsGroup` itself, such as OpenShift.
platformAssignsIds: false

jobs:
  # -- CPU and memory of each job and of the test pod. If empty, they request `50m` and `64Mi`, and have the CPU and memory limits of `resources`.
  resources: {}
  # -- Annotations of these pods, which override `podAnnotations`. Use them to disable a sidecar that would keep a job from completing.
  podAnnotations: {}
  # -- Labels of these pods.
  podLabels: {}

podDisruptionBudget:
  # -- Maximum number of nodes evicted at once. Use 2 only while `rollcall replicas` shows five replicas in place.
  maxUnavailable: 1

shutdown:
  # -- Seconds between removing the pod from the Services and draining it, so that no client is routed to a stopping node.
  delaySeconds: 5
  # -- Seconds until a node that is still draining is killed, including `shutdown.delaySeconds`. The node moves its clients within two thirds of the rest.
  graceSeconds: 60

preflight:
  # -- Run three jobs before an upgrade changes anything. They pull the image, check the running release, and validate the settings. Disable this if the settings refer to Secrets of your own that the same upgrade creates.
  enabled: true
  # -- Timeout of each preflight job, in seconds. Increase it if scheduling or pulling the image can be slow.
  seconds: 45

test:
  # -- Keep the pod of a successful `helm test`, which `helm test --logs` needs. `helm uninstall` does not remove it.
  keepPod: true

leave:
  # -- Seconds that the pre-upgrade job waits for removed nodes to transfer their data. Helm itself waits for five minutes, unless its `--timeout` is longer.
  waitSeconds: 900

networkPolicy:
  # -- Create a NetworkPolicy that restricts the inter-node port to the nodes, and the admin port to the release's pods.
  enabled: true
  # -- Sources allowed to reach MQTT and HTTP, in the format of a NetworkPolicy's `from`. Empty allows all sources.
  clientsFrom: []
  # -- Sources allowed to reach the admin port in addition to the release's pods, in the format of a NetworkPolicy's `from`. If it is empty, `metrics.serviceMonitor.enabled` admits the Prometheus pods of all namespaces.
  adminFrom: []

serviceAccount:
  # -- Create a ServiceAccount. It has no permissions, and its token is not mounted.
  create: true
  # -- Name of the ServiceAccount. If empty, a created one is named after the release.
  name: ""
  # -- Annotations of the ServiceAccount.
  annotations: {}

metrics:
  serviceMonitor:
    # -- Create a ServiceMonitor, so that the Prometheus operator scrapes every node. The chart generates a token for it, so changing this restarts the nodes.
    enabled: false
    # -- Scrape interval.
    interval: 15s
    # -- Secret whose key `token` holds an API token with scope `read`, in place of the generated token. With `secrets.existingSecret`, the metrics hide the names of fleets and sinks until you set this.
    tokenSecret: ""
    # -- Labels by which your Prometheus selects the ServiceMonitor.
    labels: {}
  prometheusRule:
    # -- Create a PrometheusRule with the alert rules.
    enabled: false
    # -- Labels by which your Prometheus selects the PrometheusRule.
    labels: {}
  dashboards:
    # -- Create a ConfigMap with the dashboard, for Grafana's sidecar.
    enabled: false
    # -- Labels by which Grafana's sidecar selects the ConfigMap.
    labels:
      grafana_dashboard: "1"
    # -- Annotations of the ConfigMap, for example the Grafana folder.
    annotations: {}
