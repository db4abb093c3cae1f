{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "holdfast.name" . }}
  {{- include "holdfast.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "holdfast.selector" . | nindent 14 }}
    {{- /* A rule with an empty list would admit every source. */}}
    {{- with .Values.networkPolicy.from }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{port: 2378}, {port: 2379}, {port: 2381}]
    {{- end }}
{{- end }}
