{{/* `helm upgrade --reuse-values` omits the defaults of newer values, so these may be missing. */}}
{{- define "holdfast.app" -}}
{{- .Values.nameOverride | default "holdfast" -}}
{{- end -}}

{{/* The name of the StatefulSet. Kubernetes appends 11 characters to it in a label. */}}
{{- define "holdfast.name" -}}
{{- $app := include "holdfast.app" . -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $app) (contains $app .Release.Name)) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) -}}
{{- fail (printf "%s cannot name a StatefulSet and its Services; choose a release name or a fullnameOverride that begins with a letter and has no dot, so that the result has at most 52 characters" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "holdfast.secret" -}}
{{- .Values.existingSecret | default (include "holdfast.name" .) -}}
{{- end -}}

{{- define "holdfast.selector" -}}
app.kubernetes.io/name: {{ include "holdfast.app" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The metadata of an object, from a dict of root and the optional name, labels and annotations. */}}
{{- define "holdfast.metadata" -}}
{{- $root := .root -}}
{{- $own := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
name: {{ .name | default (include "holdfast.name" $root) }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- merge (include "holdfast.selector" $root | fromYaml) $own (.labels | default dict) ($root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge dict (.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "holdfast.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default .Values.serviceAccountName | default (ternary (include "holdfast.name" .) "" (eq true ($account.create | default false))) -}}
{{- end -}}

{{- define "holdfast.container" -}}
{{- $restricted := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- range $key, $value := .Values.securityContext }}{{ $_ := set $restricted $key $value }}{{ end -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml $restricted | nindent 2 }}
{{- end -}}

{{/* The value affinity, with the term of antiAffinity added. */}}
{{- define "holdfast.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "holdfast.selector" . | fromYaml)) -}}
{{- if eq .Values.antiAffinity "preferred" -}}
{{- $term = dict "weight" 100 "podAffinityTerm" $term -}}
{{- end -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $key := print .Values.antiAffinity "DuringSchedulingIgnoredDuringExecution" -}}
{{- set $anti $key (append (get $anti $key | default list) $term) | set $affinity "podAntiAffinity" | toYaml -}}
{{- end -}}

{{/*
The ports that config.listen opens to other pods, as a JSON list of name, port and protocol. Listeners
on loopback addresses and Unix sockets are omitted.
*/}}
{{- define "holdfast.ports" -}}
{{- $listen := .Values.config.listen | default dict -}}
{{- $all := pick $listen "consul" "dns" "gossip" "http" "pki" -}}
{{- range $i, $ca := keys ($listen.cfssl | default dict) | sortAlpha }}{{ $_ := set $all (print "cfssl-" $i) (get $listen.cfssl $ca) }}{{ end -}}
{{- $ports := list -}}
{{- range $name, $value := $all -}}
{{- $seen := list -}}
{{- range $address := ternary $value (toString ($value | default "") | splitList ",") (kindIs "slice" $value) -}}
{{- $address = trim $address -}}
{{- if and $address (not (regexMatch "^unixs?:|^([a-z]+://)?(127\\.|localhost:|\\[::1\\])" $address)) -}}
{{- $port := regexFind ":[0-9]+/?$" $address | trimAll ":/" | atoi -}}
{{- if not $port }}{{ fail (printf "config.listen: %s needs a port number" $address) }}{{ end -}}
{{- if not (has $port $seen) -}}
{{- $label := ternary $name (print $name "-" (len $seen)) (empty $seen) -}}
{{- $ports = append $ports (dict "name" $label "port" $port "protocol" "TCP") -}}
{{- if has $name (list "dns" "gossip") }}{{ $ports = append $ports (dict "name" (print $label "-udp") "port" $port "protocol" "UDP") }}{{ end -}}
{{- $seen = append $seen $port -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $ports -}}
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
{{- with include "holdfast.cacheBytes" . }}{{ $config = merge $config (dict "limits" (dict "cache-bytes" .)) }}{{ end -}}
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
{{- /* Under another name, the release would start empty beside its volumes. */ -}}
{{- if .Release.IsUpgrade -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
{{- $labels := .metadata.labels | default dict -}}
{{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (hasPrefix (print $.Chart.Name "-") (get $labels "helm.sh/chart")) -}}
{{- if or (ne .metadata.name $name) (ne (get $labels "app.kubernetes.io/name") (include "holdfast.app" $)) -}}
{{- fail (printf "nameOverride and fullnameOverride cannot change after the installation, because the volumes belong to the StatefulSet %s; keep the previous values" .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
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

{{/* A Kubernetes quantity in MiB, or 0 if it is empty. */}}
{{- define "holdfast.mebibytes" -}}
{{- $number := regexFind "^[0-9.]+([eE][+]?[0-9]+)?" . -}}
{{- $units := dict "" 1 "k" 1000 "M" 1000000 "G" 1000000000 "T" 1000000000000 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- divf (mulf ($number | default 0) (get $units (trimPrefix $number .) | default 0)) 1048576 | int64 -}}
{{- end -}}

{{/* Half of the memory request, but at most a quarter of the limit. Empty if there is no request. */}}
{{- define "holdfast.cacheBytes" -}}
{{- $resources := .Values.resources | default dict -}}
{{- $size := div (dig "requests" "memory" "" $resources | toString | include "holdfast.mebibytes") 2 -}}
{{- with div (dig "limits" "memory" "" $resources | toString | include "holdfast.mebibytes") 4 }}{{ $size = min $size . }}{{ end -}}
{{- if $size }}{{ $size }}MiB{{ end -}}
{{- end -}}
