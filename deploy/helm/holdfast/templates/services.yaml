{{- $ports := include "holdfast.ports" . | fromJsonArray -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (dict "root" . "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.service.headless }}
  clusterIP: None
  {{- end }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: public, port: 2378}
    - {name: client, port: 2379}
    {{- range $ports }}
    {{- if not (regexMatch "^(dns|gossip)" .name) }}{{/* gossip addresses each member */}}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (dict "root" . "name" (print (include "holdfast.name" .) "-members")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members need each other to become ready
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: public, port: 2378}
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
    {{- range $ports }}
    - {{ toJson . }}
    {{- end }}
{{- /* A patch cannot add one port number for two protocols, so an upgrade must create this Service whole. */}}
{{- $dns := list }}
{{- range $ports }}{{ if hasPrefix "dns" .name }}{{ $dns = append $dns . }}{{ end }}{{ end }}
{{- if $dns }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (dict "root" . "name" (print (include "holdfast.name" .) "-dns") "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.service.headless }}
  clusterIP: None
  {{- end }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports: {{ toJson $dns }}
{{- end }}
