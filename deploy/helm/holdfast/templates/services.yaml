apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.name" . }}
  {{- include "holdfast.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.service.headless }}
  clusterIP: None
  {{- end }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: public, port: 2378}
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.name" . }}-members
  {{- include "holdfast.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members need each other to become ready
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: public, port: 2378}
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
