{{- /* A node's environment variables and files. The pre-upgrade settings check uses them with `Preflight` set, which omits
       what the upgrade itself creates: passwords of new users and cert-manager certificates. */ -}}
{{- define "rollcall.env" -}}
{{- $address := .Values.listeners.address -}}
- name: ROLLCALL_NODE__NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
{{- with .Values.zonePodLabel }}
- name: ROLLCALL_NODE__ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['{{ . }}']
{{- end }}
# Peers resolve this DNS name on every connection attempt, so the pod can restart with a new IP address.
- name: ROLLCALL_NODE__ADVERTISE_HOST
  value: $(ROLLCALL_NODE__NAME).{{ include "rollcall.domain" . }}
- name: ROLLCALL_NODE__DATA_DIR
  value: /var/lib/rollcall/data
- name: ROLLCALL_STOP_TIMEOUT_S
  value: {{ sub .Values.shutdown.graceSeconds .Values.shutdown.delaySeconds | max 1 | min 86400 | quote }}
{{- /* Links in notifications would otherwise name a pod. No Service exposes the console, so this is the address of
       `kubectl port-forward`. Older images ignore the variable, and `config.node.console_url` overrides it. */}}
- name: ROLLCALL_DEFAULT_CONSOLE_URL
  value: {{ include "rollcall.adminScheme" . }}://127.0.0.1:8081
- name: ROLLCALL_VOLUME_SIZE
  value: {{ include "rollcall.volumeSize" . | quote }}
{{- /* Not set by default, because older images reject the key. The node derives the default from the volume size. */}}
{{- if .Values.integration.spoolSize }}
- name: ROLLCALL_INTEGRATION__SPOOL_BYTES
  value: {{ include "rollcall.spoolBytes" . | quote }}
{{- end }}
- name: ROLLCALL_CLUSTER__NAME
  value: {{ .Values.cluster.name | quote }}
- name: ROLLCALL_CLUSTER__SEEDS
  value: {{ include "rollcall.seeds" . | quote }}
- name: ROLLCALL_CLUSTER__EXPECT_NODES
  value: {{ include "rollcall.bootstrapNodes" . | quote }}
- name: ROLLCALL_SHARED_SEEDS
  value: "true"
- name: ROLLCALL_CLUSTER__PARTITIONS
  value: {{ .Values.cluster.partitions | quote }}
- name: ROLLCALL_CLUSTER__REPLICAS
  value: {{ .Values.cluster.copies | quote }}
- name: ROLLCALL_CLUSTER__SECRET_FILE
  value: /etc/rollcall/secrets/cluster-secret
{{- if .Values.secrets.acceptedClusterSecretKey }}
- name: ROLLCALL_CLUSTER__ACCEPTED_SECRETS_FILE
  value: /etc/rollcall/secrets/accepted-cluster-secret
{{- end }}
{{- if and .Values.cluster.tls.enabled (not (and .Preflight .Values.cluster.tls.certManager)) }}
- name: ROLLCALL_CLUSTER__TLS__CA_FILE
  value: /etc/rollcall/mesh-tls/ca.crt
- name: ROLLCALL_CLUSTER__TLS__CERT_FILE
  value: /etc/rollcall/mesh-tls/tls.crt
- name: ROLLCALL_CLUSTER__TLS__KEY_FILE
  value: /etc/rollcall/mesh-tls/tls.key
{{- end }}
- name: ROLLCALL_ADMIN_PASSWORD_FILE
  value: /etc/rollcall/secrets/admin-password
{{- if and .Values.backup.enabled (or .Values.secrets.existingSecret (not .Preflight)) }}
- name: ROLLCALL_AUTH__BACKUP_TOKEN_FILE
  value: /etc/rollcall/secrets/backup-token
{{- end }}
{{- if and (include "rollcall.generatedMetricsSecret" .) (not .Preflight) }}
- name: ROLLCALL_AUTH__METRICS_TOKEN_FILE
  value: /etc/rollcall/secrets/metrics-token
{{- end }}
# Credentials for CLI commands run with `kubectl exec`.
- name: ROLLCALL_USER
  value: admin
- name: ROLLCALL_PASSWORD_FILE
  value: /etc/rollcall/secrets/admin-password
{{- if .Values.networkPolicy.enabled }}
- name: ROLLCALL_ADMIN_FIREWALLED
  value: "true"
{{- end }}
{{- range $place, $user := .Values.users }}
- name: ROLLCALL_AUTH__BOOTSTRAP_USERS__{{ $place }}__USERNAME
  value: {{ $user.username | quote }}
- name: ROLLCALL_AUTH__BOOTSTRAP_USERS__{{ $place }}__PASSWORD_FILE
  value: /etc/rollcall/secrets/user-{{ $place }}
- name: ROLLCALL_AUTH__BOOTSTRAP_USERS__{{ $place }}__ROLE
  value: {{ $user.role | default "client" | quote }}
{{- end }}
- name: ROLLCALL_LISTENERS__MQTT
  value: "{{ $address }}:1883"
{{- if .Values.listeners.ws }}
- name: ROLLCALL_LISTENERS__WS
  value: "{{ $address }}:8083"
{{- end }}
- name: ROLLCALL_LISTENERS__HTTP
  value: "{{ $address }}:8080"
- name: ROLLCALL_LISTENERS__ADMIN
  value: "{{ $address }}:8081"
- name: ROLLCALL_LISTENERS__MESH
  value: "{{ $address }}:7400"
{{- if .Values.tls.enabled }}
{{- if not (and .Preflight (or .Values.tls.certManager .Values.tls.publicIssuerRef.name)) }}
- name: ROLLCALL_LISTENERS__MQTTS
  value: "{{ $address }}:8883"
{{- if .Values.listeners.ws }}
- name: ROLLCALL_LISTENERS__WSS
  value: "{{ $address }}:8084"
{{- end }}
{{- if .Values.listeners.quic }}
- name: ROLLCALL_LISTENERS__QUIC
  value: "{{ $address }}:14567"
{{- end }}
- name: ROLLCALL_LISTENERS__HTTPS
  value: "{{ $address }}:8443"
{{- if .Values.tls.admin }}
- name: ROLLCALL_LISTENERS__ADMIN_TLS
  value: "true"
# For CLI commands run with `kubectl exec`.
- name: ROLLCALL_ADMIN_URL
  value: https://$(ROLLCALL_NODE__ADVERTISE_HOST):8081
- name: ROLLCALL_CA_FILE
  value: /etc/rollcall/tls/ca.crt
{{- end }}
{{- end }}
{{- range $index, $certificate := prepend (include "rollcall.extraCertificates" . | fromJsonArray) (dict) }}
{{- $prefix := printf "ROLLCALL_LISTENERS__TLS__%d" $index }}
{{- $folder := ternary "tls" (printf "tls-%d" $index) (eq $index 0) }}
- name: {{ $prefix }}__CERT_FILE
  value: /etc/rollcall/{{ $folder }}/tls.crt
- name: {{ $prefix }}__KEY_FILE
  value: /etc/rollcall/{{ $folder }}/tls.key
{{- with $certificate.serverNames }}
- name: {{ $prefix }}__SERVER_NAMES
  value: {{ include "rollcall.toml" . | quote }}
{{- end }}
{{- if $.Values.tls.clientCaSecretName }}
- name: {{ $prefix }}__CLIENT_CA_FILE
  value: /etc/rollcall/client-ca/ca.crt
{{- end }}
{{- if $.Values.tls.clientCertificateV1 }}
- name: {{ $prefix }}__CLIENT_CERTIFICATE_V1
  value: "true"
{{- end }}
{{- end }}
{{- end }}
{{- $logged := dig "telemetry" "log_format" "" .Values.config }}
{{- if not $logged }}
- name: ROLLCALL_TELEMETRY__LOG_FORMAT
  value: json
{{- end }}
{{- range $section, $keys := .Values.config }}
{{- include "rollcall.settings" (dict "prefix" (printf "ROLLCALL_%s" (upper $section)) "keys" $keys) }}
{{- end }}
{{- with .Values.extraEnv }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end -}}

{{- define "rollcall.mounts" -}}
- name: secrets
  mountPath: /etc/rollcall/secrets
  readOnly: true
{{- range .Values.secretFiles }}
- name: files-{{ . }}
  mountPath: /etc/rollcall/files/{{ . }}
  readOnly: true
{{- end }}
{{- /* The default of `integration.secrets_dir`. With a subPath, Kubernetes would not update the files. */}}
{{- if .Values.integration.existingSecret }}
- name: integration-secrets
  mountPath: /etc/rollcall/integration-secrets
  readOnly: true
{{- end }}
{{- if .Values.tls.enabled }}
- name: tls
  mountPath: /etc/rollcall/tls
  readOnly: true
{{- range $index, $_ := include "rollcall.extraCertificates" . | fromJsonArray }}
- name: tls-{{ add1 $index }}
  mountPath: /etc/rollcall/tls-{{ add1 $index }}
  readOnly: true
{{- end }}
{{- if .Values.tls.clientCaSecretName }}
- name: client-ca
  mountPath: /etc/rollcall/client-ca
  readOnly: true
{{- end }}
{{- end }}
{{- if .Values.cluster.tls.enabled }}
- name: mesh-tls
  mountPath: /etc/rollcall/mesh-tls
  readOnly: true
{{- end }}
{{- end -}}

{{- /* If a Secret is missing, a node's pod waits for it. The preflight job starts anyway and reports the missing file. */ -}}
{{- define "rollcall.volumes" -}}
{{- $optional := .Preflight | default false -}}
{{- /* The upgrade may generate a new cluster secret, so the preflight job reads a key that already exists. */ -}}
{{- $standIn := ternary "admin-password" "" (and $optional (empty .Values.secrets.existingSecret)) -}}
- name: secrets
  projected:
    defaultMode: 0440
    sources:
      - secret:
          optional: {{ $optional }}
          name: {{ include "rollcall.secretName" . }}
          items:
            - key: admin-password
              path: admin-password
      {{- if .Values.backup.enabled }}
      - secret:
          optional: {{ $optional }}
          name: {{ include "rollcall.backupSecret" . }}
          items:
            - key: backup-token
              path: backup-token
      {{- end }}
      {{- with include "rollcall.generatedMetricsSecret" . }}
      - secret:
          optional: {{ $optional }}
          name: {{ . }}
          items:
            - key: token
              path: metrics-token
      {{- end }}
      {{- range $index, $key := list (include "rollcall.clusterSecretKey" .) .Values.secrets.acceptedClusterSecretKey | compact }}
      - secret:
          optional: {{ $optional }}
          name: {{ if $standIn }}{{ include "rollcall.secretName" $ }}{{ else }}{{ include "rollcall.clusterSecretName" (dict "root" $ "key" $key) }}{{ end }}
          items:
            - key: {{ $standIn | default $key }}
              path: {{ if $index }}accepted-{{ end }}cluster-secret
      {{- end }}
      {{- range $place, $user := .Values.users }}
      - secret:
          optional: {{ $optional }}
          {{- if $user.existingSecret }}
          name: {{ $user.existingSecret.name }}
          items:
            - key: {{ $user.existingSecret.key }}
              path: user-{{ $place }}
          {{- else }}
          name: {{ include "rollcall.secretName" $ }}
          items:
            - key: {{ if $.Preflight }}admin-password{{ else }}user-{{ $user.username }}{{ end }}
              path: user-{{ $place }}
          {{- end }}
      {{- end }}
{{- range .Values.secretFiles }}
- name: files-{{ . }}
  secret:
    optional: {{ $optional }}
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- with .Values.integration.existingSecret }}
- name: integration-secrets
  secret:
    optional: {{ $optional }}
    secretName: {{ . | quote }}
    defaultMode: 0440
{{- end }}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    optional: {{ $optional }}
    secretName: {{ include "rollcall.tlsSecret" . }}
    defaultMode: 0440
{{- range $index, $certificate := include "rollcall.extraCertificates" . | fromJsonArray }}
- name: tls-{{ add1 $index }}
  secret:
    optional: {{ $optional }}
    secretName: {{ $certificate.secretName | quote }}
    defaultMode: 0440
{{- end }}
{{- if .Values.tls.clientCaSecretName }}
- name: client-ca
  secret:
    optional: {{ $optional }}
    secretName: {{ .Values.tls.clientCaSecretName }}
{{- end }}
{{- end }}
{{- if .Values.cluster.tls.enabled }}
- name: mesh-tls
  secret:
    optional: {{ $optional }}
    secretName: {{ include "rollcall.meshTlsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- end -}}
