{{- include "rollcall.sections" . -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rollcall.fullname" . }}
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.nodeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "rollcall.nodeSelector" . | nindent 14 }}
      ports:
        - port: mesh
    # The leave job and the test pod.
    - from:
        - podSelector:
            matchLabels:
              {{- include "rollcall.selector" . | nindent 14 }}
      ports:
        - port: admin
        - port: mqtt
        - port: http
    {{- with .Values.networkPolicy.adminFrom }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: admin
    {{- else }}
    {{- if .Values.metrics.serviceMonitor.enabled }}
    # The pods of the Prometheus operator's servers and agents.
    - from:
        - namespaceSelector: {}
          podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [prometheus, prometheus-agent]}
      ports:
        - port: admin
    {{- end }}
    {{- end }}
    - ports:
        {{- if not .Values.tls.only }}
        - port: mqtt
        {{- if .Values.listeners.ws }}
        - port: ws
        {{- end }}
        - port: http
        {{- end }}
        {{- if .Values.tls.enabled }}
        - port: mqtts
        {{- if .Values.listeners.ws }}
        - port: wss
        {{- end }}
        {{- if .Values.listeners.quic }}
        - port: quic
          protocol: UDP
        {{- end }}
        - port: https
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
