{{- /* Every template includes this first. It fills in the defaults of missing sections: those that a values file leaves empty,
       and those that are newer than the values kept by `--reuse-values`. */ -}}
{{- define "rollcall.sections" -}}
{{- include "rollcall.complete" (dict "values" .Values "defaults" (.Files.Get "files/sections.yaml" | fromYaml)) -}}
{{- range $section, $keys := .Values.config -}}
{{- if kindIs "invalid" $keys -}}
{{- $_ := unset $.Values.config $section -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "rollcall.complete" -}}
{{- $values := .values -}}
{{- range $key, $default := .defaults -}}
{{- if kindIs "map" $default -}}
{{- if kindIs "map" (index $values $key) -}}
{{- include "rollcall.complete" (dict "values" (index $values $key) "defaults" $default) -}}
{{- else -}}
{{- $_ := set $values $key $default -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "rollcall.adminHost" -}}
{{ include "rollcall.fullname" . }}-admin.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "rollcall.adminScheme" -}}
{{ if .Values.tls.admin }}https{{ else }}http{{ end }}
{{- end -}}

{{- define "rollcall.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{- define "rollcall.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains (include "rollcall.name" .) .Release.Name -}}
{{- .Release.Name | trunc 45 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "rollcall.name" .) | trunc 45 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "rollcall.selector" -}}
app.kubernetes.io/name: {{ include "rollcall.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "rollcall.labels" -}}
{{ include "rollcall.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- /* Selects only the broker pods. The release also has pods for the hook jobs and the test. */ -}}
{{- define "rollcall.nodeSelector" -}}
{{ include "rollcall.selector" . }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "rollcall.peers" -}}
{{ include "rollcall.fullname" . }}-peers
{{- end -}}

{{- define "rollcall.domain" -}}
{{ include "rollcall.peers" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- /* One or two pods of a larger cluster must not be able to bootstrap another one. From three replicas on, the number
       is constant, so scaling restarts no pod. */ -}}
{{- define "rollcall.bootstrapNodes" -}}
{{ max .Values.cluster.bootstrapNodes (min .Values.replicas 3) }}
{{- end -}}

{{- /* Mesh addresses of the bootstrap nodes. */ -}}
{{- define "rollcall.seeds" -}}
{{- $name := include "rollcall.fullname" . -}}
{{- $domain := include "rollcall.domain" . -}}
{{- $seeds := list -}}
{{- range $ordinal := until (include "rollcall.bootstrapNodes" . | int) -}}
{{- $seeds = append $seeds (printf "%s-%d.%s:7400" $name $ordinal $domain) -}}
{{- end -}}
{{- join "," $seeds -}}
{{- end -}}

{{- /* Kubernetes rejects externalTrafficPolicy on a ClusterIP Service. */ -}}
{{- define "rollcall.externalTraffic" -}}
{{- if ne .type "ClusterIP" -}}
externalTrafficPolicy: {{ .externalTrafficPolicy | default (ternary "Local" "Cluster" (eq .type "LoadBalancer")) }}
{{- end -}}
{{- end -}}

{{- define "rollcall.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{- define "rollcall.podSecurityContext" -}}
{{- /* With another change policy, each mount would make existing files readable for the group. */ -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not .Values.platformAssignsIds -}}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) -}}
{{- end -}}
{{- mergeOverwrite $context (.Values.podSecurityContext | default dict) | toYaml -}}
{{- end -}}

{{- /* Not empty if the cluster may not exist yet. Argo CD and `helm template` render every change as an installation. */ -}}
{{- define "rollcall.mayBeNew" -}}
{{ if and .Release.IsInstall (not .Values.cluster.bootstrapped) }}true{{ end }}
{{- end -}}

{{- /* The type of a newly generated Secret. A type is immutable, so Kubernetes rejects a rendering that could not look up the
       Secret and would overwrite it. The error quotes the type. */ -}}
{{- define "rollcall.generatedType" -}}
rollcall/keep-or-set-secrets.existingSecret-{{ randAlphaNum 8 }}
{{- end -}}

{{- define "rollcall.secretName" -}}
{{ .Values.secrets.existingSecret | default (include "rollcall.fullname" .) }}
{{- end -}}

{{- define "rollcall.backupSecret" -}}
{{- .Values.secrets.existingSecret | default (printf "%s-backup" (include "rollcall.fullname" .)) -}}
{{- end -}}

{{- /* The name of the generated Secret with `auth.metrics_token`, or nothing. */ -}}
{{- define "rollcall.generatedMetricsSecret" -}}
{{- if and .Values.metrics.serviceMonitor.enabled (not .Values.metrics.serviceMonitor.tokenSecret) (not .Values.secrets.existingSecret) -}}
{{ include "rollcall.fullname" . }}-metrics
{{- end -}}
{{- end -}}

{{- define "rollcall.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "rollcall.fullname" .) }}
{{- else -}}
{{ .Values.serviceAccount.name | default "default" }}
{{- end -}}
{{- end -}}

{{- define "rollcall.clusterSecretKey" -}}
{{ .Values.secrets.clusterSecretKey | default "cluster-secret" }}
{{- end -}}

{{- /* The Secret that holds a cluster secret. Arguments: `root` and `key`. A key that is not valid in a name is hashed. */ -}}
{{- define "rollcall.clusterSecretName" -}}
{{- include "rollcall.secretName" .root -}}
{{- if and (not .root.Values.secrets.existingSecret) (ne .key "cluster-secret") -}}
-{{ regexFind "^[-a-z0-9]{1,62}[a-z0-9]$" .key | default (printf "cluster-secret-%.10s" (sha256sum .key)) }}
{{- end -}}
{{- end -}}

{{- /* Fails if restarted pods would share no cluster secret with the running ones. Arguments: `root` and the `running` StatefulSet. */ -}}
{{- define "rollcall.checkSecretRotation" -}}
{{- $keys := list -}}
{{- range dig "spec" "template" "spec" "volumes" (list) .running -}}
{{- range dig "projected" "sources" (list) . -}}
{{- range dig "secret" "items" (list) . -}}
{{- if hasSuffix "cluster-secret" .path -}}
{{- $keys = append $keys .key -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $accepted := .root.Values.secrets.acceptedClusterSecretKey | default "" -}}
{{- $used := include "rollcall.clusterSecretKey" .root -}}
{{- $isRolling := ne (dig "status" "currentRevision" "" .running) (dig "status" "updateRevision" "" .running) -}}
{{- $isReady := eq (int (dig "status" "readyReplicas" 0 .running)) (int (dig "spec" "replicas" 0 .running)) -}}
{{- if and $isRolling (eq (len $keys) 2) (not $accepted) (ne $used (last $keys)) -}}
{{- fail "some pods may know only the previous cluster secret: keep secrets.acceptedClusterSecretKey until the rollout has finished" -}}
{{- end -}}
{{- if and $isReady $keys (not (has $used $keys)) (not (has $accepted $keys)) -}}
{{- fail (printf "the running nodes use the cluster secret under the key %s: set secrets.clusterSecretKey to it, or secrets.acceptedClusterSecretKey to rotate it" (first $keys)) -}}
{{- end -}}
{{- end -}}

{{- define "rollcall.tlsSecret" -}}
{{- if or .Values.tls.secretName .Values.tls.certManager -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "rollcall.fullname" .)) }}
{{- else -}}
{{ include "rollcall.publicTlsSecret" . }}
{{- end -}}
{{- end -}}

{{- define "rollcall.publicTlsSecret" -}}
{{ include "rollcall.fullname" . }}-public-tls
{{- end -}}

{{/* The server certificates after the first, as a JSON array. The public one is among them unless it is the first. */}}
{{- define "rollcall.extraCertificates" -}}
{{- $all := .Values.tls.extraCertificates | default list -}}
{{- if and .Values.tls.publicIssuerRef.name (or .Values.tls.secretName .Values.tls.certManager) -}}
{{- $all = append $all (dict "secretName" (include "rollcall.publicTlsSecret" .) "serverNames" .Values.tls.dnsNames) -}}
{{- end -}}
{{ toJson $all }}
{{- end -}}

{{- define "rollcall.meshTlsSecret" -}}
{{ .Values.cluster.tls.secretName | default (printf "%s-mesh-tls" (include "rollcall.fullname" .)) }}
{{- end -}}

{{- /* Renders a value as TOML. Integers must not be rendered as floats. */ -}}
{{- define "rollcall.toml" -}}
{{- if kindIs "map" . -}}
{{- $entries := list -}}
{{- range $key, $value := . -}}
{{- $entries = append $entries (printf "%s = %s" $key (include "rollcall.toml" $value)) -}}
{{- end -}}
{ {{ join ", " $entries }} }
{{- else if kindIs "slice" . -}}
{{- $entries := list -}}
{{- range . -}}
{{- $entries = append $entries (include "rollcall.toml" .) -}}
{{- end -}}
[{{ join ", " $entries }}]
{{- else if kindIs "string" . -}}
{{ toJson . }}
{{- else if kindIs "bool" . -}}
{{ . }}
{{- else -}}
{{ int64 . }}
{{- end -}}
{{- end -}}

{{- /* Renders the value of an environment variable: strings unchanged, everything else as TOML. */ -}}
{{- define "rollcall.variable" -}}
{{- if kindIs "string" . -}}
{{ . }}
{{- else -}}
{{ include "rollcall.toml" . }}
{{- end -}}
{{- end -}}

{{- /* Renders a table of settings as environment variables, recursively. Arguments: `prefix` (the name so far) and `keys` (the table). */ -}}
{{- define "rollcall.settings" -}}
{{- $prefix := .prefix -}}
{{- range $key, $value := .keys }}
{{- $name := printf "%s__%s" $prefix (upper $key) }}
{{- if kindIs "map" $value }}
{{- include "rollcall.settings" (dict "prefix" $name "keys" $value) }}
{{- else }}
- name: {{ $name }}
  value: {{ include "rollcall.variable" $value | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* Converts a Kubernetes quantity such as `8Gi` or `1.5T` to bytes, capped at 1 EiB so that arithmetic cannot overflow. */ -}}
{{- define "rollcall.bytes" -}}
{{- $bytes := regexFind "^[0-9.]+" . | float64 -}}
{{- $base := ternary 1024 1000 (hasSuffix "i" .) -}}
{{- range until (get (dict "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (regexFind "[KMGTPE]" .)) -}}
{{- $bytes = mulf $bytes $base -}}
{{- end -}}
{{- minf $bytes 1152921504606846976 | int64 -}}
{{- end -}}

{{- define "rollcall.volumeSize" -}}
{{ .Values.persistence.expandedSize | default .Values.persistence.size }}
{{- end -}}

{{- /* Returns `integration.spoolSize` in bytes, or fails if it does not fit the volume. The reservation is the same as in
       crates/node/config/src/environment.rs: four times the inbox limit, and at least 4 GiB. An unset inbox limit
       exceeds 4 GiB only in space that the spools leave. */ -}}
{{- define "rollcall.spoolBytes" -}}
{{- $mib := 1048576 -}}
{{- $fourGib := 4294967296 -}}
{{- $spool := include "rollcall.bytes" .Values.integration.spoolSize | int64 -}}
{{- $volume := include "rollcall.bytes" (include "rollcall.volumeSize" .) | int64 -}}
{{- $inbox := dig "limits" "inbox_bytes" 0 .Values.config | int64 -}}
{{- range .Values.extraEnv -}}
{{- if and (eq .name "ROLLCALL_LIMITS__INBOX_BYTES") .value -}}
{{- $inbox = toString .value | replace "_" "" | int64 -}}
{{- end -}}
{{- end -}}
{{- $inbox = min ($inbox | default (min (div $volume 4) $fourGib)) $volume -}}
{{- /* The spool limit is soft, so a quarter of the unreserved space stays free. */ -}}
{{- $max := mul (div (sub $volume (max (mul $inbox 4) $fourGib)) 4) 3 | max 0 -}}
{{- /* By default, a volume of up to 16 GiB is fully reserved. Spools may use half of the quarter that the inbox log leaves. */ -}}
{{- if le (mul $inbox 4) $volume -}}
{{- $max = max $max (div $volume 8) -}}
{{- end -}}
{{- if lt $spool (int64 $mib) -}}
{{- fail (printf "integration.spoolSize is %s: set at least 1Mi, or leave it empty" .Values.integration.spoolSize) -}}
{{- end -}}
{{- if gt $spool $max -}}
{{- fail (printf "integration.spoolSize is %s, but at most %dMi fit on a volume of %s beside persistent sessions: lower it or config.limits.inbox_bytes, or use a larger volume (persistence.size at installation, persistence.expandedSize after expanding the PVCs)" .Values.integration.spoolSize (div $max $mib) (include "rollcall.volumeSize" .)) -}}
{{- end -}}
{{- $spool -}}
{{- end -}}

{{- /* Checks that the schema cannot express. */ -}}
{{- define "rollcall.validate" -}}
{{- with .Values.persistence -}}
{{- if and .expandedSize (lt (include "rollcall.bytes" (include "rollcall.volumeSize" $) | int64) (include "rollcall.bytes" .size | int64)) -}}
{{- fail (printf "persistence.expandedSize is %s, less than persistence.size (%s): set the PVCs' current size, or leave it empty" .expandedSize .size) -}}
{{- end -}}
{{- end -}}
{{- if and (include "rollcall.mayBeNew" .) (lt (int .Values.replicas) (int .Values.cluster.bootstrapNodes)) -}}
{{- fail (printf "replicas is %d, but cluster.bootstrapNodes is %d: the cluster bootstraps only when all bootstrap nodes are running; set bootstrapNodes to %d for a new cluster, or cluster.bootstrapped to scale in an existing one" (int .Values.replicas) (int .Values.cluster.bootstrapNodes) (int .Values.replicas)) -}}
{{- end -}}
{{- /* If all pods are ready, their configured cluster name matches the name in their data. */ -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rollcall.fullname" .) -}}
{{- include "rollcall.checkSecretRotation" (dict "root" . "running" $running) -}}
{{- if eq (int (dig "status" "readyReplicas" 0 $running)) (int (dig "spec" "replicas" 0 $running) | default -1) -}}
{{- $names := list -}}
{{- range (first $running.spec.template.spec.containers).env -}}
{{- if eq .name "ROLLCALL_CLUSTER__NAME" -}}
{{- $names = append $names .value -}}
{{- end -}}
{{- end -}}
{{- if and $names (not (has .Values.cluster.name $names)) -}}
{{- fail (printf "cluster.name is fixed at bootstrap and cannot be changed: set it back to %s" (last $names)) -}}
{{- end -}}
{{- end -}}
{{- $issuers := or (and .Values.tls.enabled .Values.tls.certManager) (and .Values.cluster.tls.enabled .Values.cluster.tls.certManager) -}}
{{- if and $issuers (not .Values.certManager.issuerRef.name) -}}
{{- fail "cert-manager needs an issuer to create certificates: set certManager.issuerRef.name" -}}
{{- end -}}
{{- if and .Values.tls.enabled (not .Values.tls.certManager) (not .Values.tls.secretName) -}}
{{- if not .Values.tls.publicIssuerRef.name -}}
{{- fail "tls.enabled needs a certificate: set tls.secretName, tls.certManager or tls.publicIssuerRef.name" -}}
{{- end -}}
{{- if .Values.tls.admin -}}
{{- fail "tls.admin needs the names of the pods, which a public issuer rejects: also set tls.certManager or tls.secretName" -}}
{{- end -}}
{{- end -}}
{{- if .Values.tls.publicIssuerRef.name -}}
{{- if not (and .Values.tls.enabled .Values.tls.dnsNames) -}}
{{- fail "tls.publicIssuerRef needs tls.enabled, and the public names in tls.dnsNames" -}}
{{- end -}}
{{- range .Values.tls.dnsNames -}}
{{- if or (not (contains "." .)) (hasSuffix ".svc" .) (hasSuffix ".local" .) (hasSuffix (printf ".svc.%s" $.Values.clusterDomain) .) -}}
{{- fail (printf "a public issuer rejects the internal name %q: remove it from tls.dnsNames" .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and .Values.cluster.tls.enabled (not .Values.cluster.tls.certManager) (not .Values.cluster.tls.secretName) -}}
{{- fail "cluster.tls.enabled needs certificates: set cluster.tls.secretName or cluster.tls.certManager" -}}
{{- end -}}
{{- if and .Values.tls.only (not .Values.tls.enabled) -}}
{{- fail "tls.only without tls.enabled would expose no client port: set tls.enabled, or unset tls.only" -}}
{{- end -}}
{{- if and .Values.tls.admin (not .Values.tls.enabled) -}}
{{- fail "tls.admin needs a certificate: set tls.enabled" -}}
{{- end -}}
{{- if and .Values.listeners.quic (not .Values.tls.enabled) -}}
{{- fail "listeners.quic needs a certificate: set tls.enabled" -}}
{{- end -}}
{{- range .Values.users -}}
{{- if eq .username "admin" -}}
{{- fail "users: admin is created by the chart, so remove it from the list; its password is in the Secret under admin-password" -}}
{{- end -}}
{{- if and $.Values.secrets.existingSecret (not .existingSecret) -}}
{{- fail (printf "users: %s needs an existingSecret for its password, because secrets.existingSecret is set" .username) -}}
{{- end -}}
{{- end -}}
{{- end -}}
