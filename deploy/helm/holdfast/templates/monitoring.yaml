{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "holdfast.metadata" (dict "root" . "labels" .Values.alerts.labels) | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "name" (print (include "holdfast.name" .) "-dashboard") "labels" .Values.dashboard.labels) | nindent 2 }}
data: {{- (.Files.Glob "files/holdfast.json").AsConfig | nindent 2 }}
{{- end }}
{{- with .Values.podMonitor }}
{{- if .enabled }}
{{- $name := include "holdfast.name" $ }}
{{- $secret := .tlsSecret | default (print $name "-prometheus") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "holdfast.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      scheme: https
      interval: {{ .interval | default "15s" }}
      tlsConfig:
        # Prometheus connects to a pod's address, which no certificate contains.
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        ca: {secret: {name: {{ $secret }}, key: ca.pem}}
        cert: {secret: {name: {{ $secret }}, key: cert.pem}}
        keySecret: {name: {{ $secret }}, key: key.pem}
{{- end }}
{{- end }}
