{{- include "rollcall.sections" . -}}
{{- if ne (toString .Values.preflight.enabled) "false" }}
{{- $seconds := .Values.preflight.seconds | default 45 | int }}
# Before an upgrade changes anything. Of a job whose pod never starts Helm prints only the name, so the image has a job of its own.
{{ include "rollcall.hookJob" (dict "root" . "component" "pull-image" "hook" "pre-upgrade" "weight" -2 "seconds" $seconds
  "script" "rollcall --version") }}
---
{{ include "rollcall.hookJob" (dict "root" . "component" "check-settings" "hook" "pre-upgrade" "weight" -1 "seconds" $seconds
  "script" (.Files.Get "files/check-settings.sh") "asNode" true) }}
{{- end }}
