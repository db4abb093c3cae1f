{{- $name := include "holdfast.name" . -}}
{{- $selector := include "holdfast.selector" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-members
  podManagementPolicy: Parallel # a bootstrap needs every member
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $selector (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      {{- $checksum := dict "checksum/config" (include "holdfast.config" . | sha256sum) }}
      annotations: {{- dict "kubectl.kubernetes.io/default-container" "holdfast" | merge $checksum (.Values.podAnnotations | default dict) (.Values.commonAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: {{ dig "automount" false (.Values.serviceAccount | default dict) }}
      {{- with include "holdfast.serviceAccount" . }}
      serviceAccountName: {{ . }}
      {{- end }}
      enableServiceLinks: false # the variables would begin with HOLDFAST_
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "initContainers" "nodeSelector" "priorityClassName" "tolerations" "topologySpreadConstraints" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      affinity: {{- include "holdfast.affinity" . | nindent 8 }}
      containers:
        - name: holdfast
          {{- include "holdfast.container" . | nindent 10 }}
          args: [server, --config, /etc/holdfast/config/holdfast.yaml, --name, $(POD_NAME)]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: public, containerPort: 2378}
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: probe, containerPort: 2382}
            {{- range include "holdfast.ports" . | fromJsonArray }}
            - {name: {{ .name }}, containerPort: {{ .port }}, protocol: {{ .protocol }}}
            {{- end }}
          livenessProbe:
            httpGet: {path: /livez, port: probe}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: probe}
            timeoutSeconds: 5
            periodSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: keys, mountPath: /etc/holdfast/keys, readOnly: true}
            - {name: recovery, mountPath: /etc/holdfast/recovery, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- include "holdfast.mounts" . | nindent 12 }}
        - name: apply
          {{- include "holdfast.container" . | nindent 10 }}
          args: [apply, --watch, -f, /etc/holdfast/config/apply.yaml, --endpoints, "unix:///run/holdfast-admin/admin.sock"]
          resources: {{- toYaml .Values.applyResources | nindent 12 }}
          volumeMounts:
            {{- include "holdfast.mounts" . | nindent 12 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: keys
          secret: {secretName: {{ include "holdfast.secret" . | quote }}, defaultMode: 256} # 0400
        - name: recovery
          secret: {secretName: {{ $name }}-recovery, defaultMode: 256, optional: true}
        - {name: admin, emptyDir: {medium: Memory}}
        - {name: home, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
