{{- include "rollcall.sections" . -}}
{{- with include "rollcall.generatedMetricsSecret" . }}
{{- $found := lookup "v1" "Secret" $.Release.Namespace . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels:
    {{- include "rollcall.labels" $ | nindent 4 }}
type: {{ $found.type | default (include "rollcall.generatedType" $) | quote }}
data:
  token: {{ $found | dig "data" "token" (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
