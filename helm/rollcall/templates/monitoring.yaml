{{- include "rollcall.sections" . -}}
{{- $name := include "rollcall.fullname" . -}}
{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "rollcall.selector" . | nindent 6 }}
      # The headless Service, which also lists nodes that are not ready.
      app.kubernetes.io/component: peers
  endpoints:
    - port: admin
      path: /metrics
      {{- with .Values.metrics.serviceMonitor.tokenSecret | default (include "rollcall.generatedMetricsSecret" .) }}
      authorization:
        credentials:
          name: {{ . | quote }}
          key: token
      {{- end }}
      {{- if .Values.tls.admin }}
      scheme: https
      tlsConfig:
        serverName: {{ include "rollcall.adminHost" . }}
        ca:
          secret:
            name: {{ include "rollcall.tlsSecret" . }}
            key: ca.crt
      {{- end }}
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      relabelings:
        # The alert rules and the dashboard identify clusters and nodes by these labels.
        - targetLabel: job
          replacement: rollcall
        - targetLabel: cluster
          replacement: {{ .Values.cluster.name | quote }}
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: node
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- .Files.Get "alerts/rollcall.yml" | nindent 2 }}
{{- end }}
{{- if .Values.metrics.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboards
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
    {{- with .Values.metrics.dashboards.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.metrics.dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  rollcall.json: |
    {{- .Files.Get "dashboards/rollcall.json" | nindent 4 }}
{{- end }}
