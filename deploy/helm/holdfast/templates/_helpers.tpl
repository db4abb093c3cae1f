{{/* The name of the StatefulSet. Kubernetes appends 11 characters to it in a label. */}}
{{- define "holdfast.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-holdfast") (contains "holdfast" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) -}}
{{- fail (printf "%s cannot name a StatefulSet and its Services; choose a release name that begins with a letter, has no dot and has at most 43 characters" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "holdfast.secret" -}}
{{- .Values.existingSecret | default (include "holdfast.name" .) -}}
{{- end -}}

{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The metadata of every object. It ends with the labels, so that an object can add its own. */}}
{{- define "holdfast.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "holdfast.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "holdfast.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{- define "holdfast.mounts" -}}
- {name: config, mountPath: /etc/holdfast/config, readOnly: true}
- {name: admin, mountPath: /run/holdfast-admin}
- {name: home, mountPath: /var/lib/holdfast}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/*
The settings that a member reads only at its start. The data directory is below the root of its
volume, because a removed member renames the directory.
*/}}
{{- define "holdfast.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- $names := dig "advertise" "names" list $config -}}
{{- $name := include "holdfast.name" . -}}
{{- range list $name (print $name "-members") -}}
{{- $short := print . "." $.Release.Namespace -}}
{{- $names = concat $names (list . $short (print $short ".svc") (print $short ".svc." (trimSuffix "." $.Values.clusterDomain))) -}}
{{- end -}}
{{- $listen := dict "admin-socket" "/run/holdfast-admin/admin.sock" "metrics" (list "https://0.0.0.0:2381") "probe" (list "http://0.0.0.0:2382") -}}
{{- dict "data-dir" "/data/member" "listen" $listen "advertise" (dict "names" $names) "auth" (dict "admin-key" "none") | mergeOverwrite $config | toYaml -}}
{{- end -}}

{{/*
The section that members read continuously. It must not be part of the pods' checksum: a StatefulSet
does not complete a rollout while its pods wait for a recovery.
*/}}
{{- define "holdfast.cluster" -}}
{{- $name := include "holdfast.name" . -}}
{{- $members := list -}}
{{- range until (int .Values.replicas) -}}
{{- $members = printf "%s-%d=%[1]s-%[2]d.%[1]s-members.%[3]s.svc.%[4]s" $name . $.Release.Namespace $.Values.clusterDomain | append $members -}}
{{- end -}}
{{- merge (dict "members" $members "secret-file" "/etc/holdfast/keys/join-secret") .Values.cluster | toYaml -}}
{{- end -}}

{{/* Refuses values that no member would accept, and a scale-down that would stop voters. */}}
{{- define "holdfast.validate" -}}
{{- $name := include "holdfast.name" . -}}
{{- if and .Values.service.headless (ne .Values.service.type "ClusterIP") -}}
{{- fail "service.headless requires service.type ClusterIP" -}}
{{- end -}}
{{- with .Values.cluster -}}
{{- $history := dig "restore" "history" "" . -}}
{{- $survivor := dig "force" "survivor" "" . -}}
{{- if and .backup.to (not (get .backup "public-key")) -}}
{{- fail "cluster.backup.to requires cluster.backup.public-key; pass the values that `holdfast init` has written" -}}
{{- else if and (or $history (get . "start-empty")) (not .backup.to) -}}
{{- fail "cluster.restore and cluster.start-empty require cluster.backup.to" -}}
{{- else if and $history (eq $history (get . "start-empty")) -}}
{{- fail "cluster.restore and cluster.start-empty name the same history; remove one of them" -}}
{{- else if ne (empty $survivor) (empty (dig "force" "generation" "" .)) -}}
{{- fail "cluster.force requires both survivor and generation" -}}
{{- else if and $survivor (not (regexMatch (printf "^%s-[0-6]$" $name) $survivor)) -}}
{{- fail (printf "cluster.force.survivor must be the name of a pod, such as %s-0" $name) -}}
{{- end -}}
{{- end -}}
{{- /* A ready pod is a voter. The lookup finds nothing under `helm template`. */ -}}
{{- range untilStep (int .Values.replicas) 7 1 -}}
{{- $pod := printf "%s-%d" $name . -}}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list -}}
{{- if and (eq .type "Ready") (eq .status "True") -}}
{{- fail (printf "replicas=%v would stop the voter %s; keep the previous value, or run `holdfast member remove %[2]s` and wait until that pod is no longer ready" $.Values.replicas $pod) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
