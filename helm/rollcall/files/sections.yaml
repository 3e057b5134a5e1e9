# Generated from values.yaml by tests/deploy/readme.py.
image:
  repository: rollcall
  tag: ''
  digest: ''
  pullPolicy: IfNotPresent
cluster:
  name: rollcall
  bootstrapNodes: 3
  bootstrapped: false
  partitions: 6
  copies: 3
  tls:
    enabled: false
    secretName: ''
    certManager: false
secrets:
  existingSecret: ''
  clusterSecretKey: cluster-secret
  acceptedClusterSecretKey: ''
apply:
  manifest: ''
  existingConfigMap: ''
  existingSecret: ''
  envSecret: ''
  prune: false
  pruneSections: []
  discardRecords: false
  allowLostAccess: false
  waitSeconds: 600
  seconds: 3600
config: {}
listeners:
  address: 0.0.0.0
  ws: true
  quic: false
tls:
  enabled: false
  only: false
  admin: false
  secretName: ''
  certManager: false
  dnsNames: []
  publicIssuerRef:
    name: ''
    kind: ClusterIssuer
    group: cert-manager.io
  clientCaSecretName: ''
  clientCertificateV1: false
  extraCertificates: []
certManager:
  issuerRef:
    name: ''
    kind: Issuer
    group: cert-manager.io
service:
  mqtt:
    type: ClusterIP
    externalTrafficPolicy: ''
    loadBalancerSourceRanges: []
  http:
    type: ClusterIP
    externalTrafficPolicy: ''
    loadBalancerSourceRanges: []
persistence:
  size: 8Gi
  expandedSize: ''
  storageClass: ''
  accessModes:
  - ReadWriteOnce
  whenScaled: Retain
integration:
  spoolSize: ''
  existingSecret: ''
backup:
  enabled: false
  schedule: 17 2 * * *
  keep: 7
  maxAgeHours: 26
  seconds: 3600
  existingClaim: ''
  size: 8Gi
  storageClass: ''
topologySpread:
  key: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
jobs: {}
podDisruptionBudget:
  maxUnavailable: 1
shutdown:
  delaySeconds: 5
  graceSeconds: 60
preflight:
  enabled: true
  seconds: 45
test:
  keepPod: true
leave:
  waitSeconds: 900
networkPolicy:
  enabled: true
  clientsFrom: []
  adminFrom: []
serviceAccount:
  create: true
  name: ''
metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    tokenSecret: ''
  prometheusRule:
    enabled: false
  dashboards:
    enabled: false
