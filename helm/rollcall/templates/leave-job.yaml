{{- include "rollcall.sections" . -}}
{{- $name := include "rollcall.fullname" . -}}
# Before an upgrade or a rollback: members whose pods go hand over what they hold. It asks the cluster who they are, so that it needs
# nothing of the cluster's objects, and says the same when the chart is rendered without one.
{{- $env := dict
  "ROLLCALL_ADMIN_URL" (printf "http://%s-admin.%s.svc.%s:8081" $name .Release.Namespace .Values.clusterDomain)
  "PREFIX" $name
  "REPLICAS" (.Values.replicas | toString)
  "COPIES" (.Values.cluster.copies | toString)
  "WAIT_SECONDS" (.Values.leave.waitSeconds | toString)
}}
{{ include "rollcall.hookJob" (dict "root" . "component" "leave" "hook" "pre-upgrade,pre-rollback" "weight" 0
  "seconds" (add .Values.leave.waitSeconds 60) "script" (.Files.Get "files/leave.sh") "env" $env) }}
