{{- include "rollcall.sections" . -}}
{{- /* The test's clients send no PROXY header, so it is omitted if the listeners require one. */ -}}
{{- if not (dig "listeners" "proxy_protocol" false .Values.config) -}}
{{- $name := include "rollcall.fullname" . -}}
{{- $hosts := list -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- $hosts = append $hosts (printf "%s-%d.%s" $name $ordinal (include "rollcall.domain" $)) -}}
{{- end -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
    app.kubernetes.io/component: check
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation{{ if not .Values.test.keepPod }},hook-succeeded{{ end }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "rollcall.hookPod" (dict "root" . "script" (.Files.Get "files/check.sh") "component" "check" "env" (dict "ADMIN_SCHEME" (include "rollcall.adminScheme" .) "HOSTS" (join " " $hosts))) | nindent 2 }}
{{- end }}
