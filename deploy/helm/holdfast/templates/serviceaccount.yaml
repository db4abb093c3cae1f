{{- with .Values.serviceAccount }}
{{- if .create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "name" (include "holdfast.serviceAccount" $) "annotations" .annotations) | nindent 2 }}
automountServiceAccountToken: {{ .automount | default false }}
{{- else if .annotations }}
{{- fail "serviceAccount.annotations requires serviceAccount.create" }}
{{- end }}
{{- end }}
