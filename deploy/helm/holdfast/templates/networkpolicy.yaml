{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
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
      ports:
        - {port: 2378}
        - {port: 2379}
        - {port: 2381}
        {{- range include "holdfast.ports" $ | fromJsonArray }}
        - {port: {{ .port }}, protocol: {{ .protocol }}}
        {{- if eq .name "gossip" }}
        - {port: 2380} # Consul agents call the members on the peer port
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
