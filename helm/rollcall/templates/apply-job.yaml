{{- include "rollcall.sections" . -}}
{{- $apply := merge (dict) .Values.apply (.Files.Get "files/sections.yaml" | fromYaml).apply -}}
{{- $name := printf "%s-apply" (include "rollcall.fullname" .) -}}
{{- if and $apply.manifest $apply.existingConfigMap -}}
{{- fail "set either apply.manifest or apply.existingConfigMap" -}}
{{- end -}}
{{- if and $apply.discardRecords (not $apply.prune) -}}
{{- fail "apply.discardRecords needs apply.prune" -}}
{{- end -}}
{{- if and $apply.pruneSections (not $apply.prune) -}}
{{- fail "apply.pruneSections needs apply.prune" -}}
{{- end -}}
{{- if $apply.manifest }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
data:
  manifest.toml: {{ $apply.manifest | quote }}
{{- end }}
{{- /* A backup restores only into an empty cluster. */ -}}
{{- $awaitsRestore := and .Release.IsInstall (dig "cluster" "await_restore" false .Values.config) }}
{{- if and (or $apply.manifest $apply.existingConfigMap) (not $awaitsRestore) }}
{{- $files := list (dict "configMap" (dict "name" ($apply.existingConfigMap | default $name))) }}
{{- with $apply.existingSecret }}
{{- $files = append $files (dict "secret" (dict "name" .)) }}
{{- end }}
{{- $env := dict
  "ROLLCALL_ADMIN_URL" (printf "%s://%s:8081" (include "rollcall.adminScheme" .) (include "rollcall.adminHost" .))
  "FOLDER" "/etc/rollcall/apply"
  "PRUNE" (ternary "true" "false" (not (empty $apply.prune)))
  "PRUNE_SECTIONS" (join "," ($apply.pruneSections | default list))
  "DISCARD_RECORDS" (ternary "true" "false" (not (empty $apply.discardRecords)))
  "ALLOW_LOST_ACCESS" (ternary "true" "false" (not (empty $apply.allowLostAccess)))
  "WAIT_SECONDS" (int $apply.waitSeconds | toString)
}}
{{- $job := include "rollcall.hookJob" (dict "root" . "component" "apply" "hook" "post-install,post-upgrade,post-rollback"
  "weight" 0 "seconds" (int $apply.seconds) "script" (.Files.Get "files/apply.sh") "env" $env) | fromYaml }}
{{- $pod := $job.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $_ := set $pod "volumes" (append ($pod.volumes | default list) (dict "name" "apply" "projected" (dict "defaultMode" 0440 "sources" $files))) }}
{{- $_ = set $container "volumeMounts" (append ($container.volumeMounts | default list) (dict "name" "apply" "mountPath" $env.FOLDER "readOnly" true)) }}
{{- with $apply.envSecret }}
{{- $_ = set $container "envFrom" (list (dict "secretRef" (dict "name" .))) }}
{{- end }}
---
{{ toYaml $job }}
{{- end }}
