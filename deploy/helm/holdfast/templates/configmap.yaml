{{- include "holdfast.validate" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
data:
  holdfast.yaml: |
    {{- include "holdfast.config" . | nindent 4 }}
    cluster:
      {{- include "holdfast.cluster" . | nindent 6 }}
  apply.yaml: |
    {{- .Values.apply | default dict | toYaml | nindent 4 }}
