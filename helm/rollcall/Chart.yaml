apiVersion: v2
name: rollcall
description: An MQTT broker cluster in which any node reports whether a client is online.
type: application
version: 0.7.0
appVersion: "0.7.0"
# A StatefulSet's persistentVolumeClaimRetentionPolicy needs Kubernetes 1.27.
kubeVersion: ">=1.27.0-0"
keywords: [mqtt, presence, broker, raft]
