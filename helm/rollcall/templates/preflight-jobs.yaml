{{- include "rollcall.sections" . -}}
{{- if ne (toString .Values.preflight.enabled) "false" }}
{{- $seconds := .Values.preflight.seconds | default 45 | int }}
# These jobs run before an upgrade changes anything. If a pod never starts, Helm prints only the job's name, so the image pull is a separate job.
{{ include "rollcall.hookJob" (dict "root" . "component" "pull-image" "hook" "pre-upgrade" "weight" -3 "seconds" $seconds
  "script" "rollcall --version") }}
---
{{- $env := dict "ROLLCALL_ADMIN_URL" (printf "%s://%s:8081" (include "rollcall.adminScheme" .) (include "rollcall.adminHost" .)) }}
{{ include "rollcall.hookJob" (dict "root" . "component" "check-release" "hook" "pre-upgrade" "weight" -2 "seconds" (add $seconds 60)
  "script" (.Files.Get "files/check-release.sh") "env" $env "mayBeNew" (include "rollcall.mayBeNew" .)) }}
---
{{ include "rollcall.hookJob" (dict "root" . "component" "check-settings" "hook" "pre-upgrade" "weight" -1 "seconds" $seconds
  "script" (.Files.Get "files/check-settings.sh") "asNode" true) }}
{{- end }}
