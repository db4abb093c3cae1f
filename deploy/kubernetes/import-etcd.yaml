# Copies a running etcd into the volume of the first member of the Helm release "holdfast", before that
# release is installed. See docs/cluster/helm-migration.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-holdfast-0
  labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: holdfast}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi} # as in the value persistence.size
---
apiVersion: batch/v1
kind: Job
metadata:
  name: holdfast-import
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: import
          image: registry.example.com/holdfast:VERSION
          args:
            - import
            - etcd
            - --from=http://etcd:2379 # for https, mount the CA and add --cacert
            - --user=root
            - --when-idle=5s
            - --as=server
            - --name=holdfast-0
            - --data-dir=/data/member
            - --seal-kek=file:/etc/holdfast/keys/kek
          env:
            - name: ETCDCTL_PASSWORD
              valueFrom: {secretKeyRef: {name: etcd, key: etcd-root-password}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: keys, mountPath: /etc/holdfast/keys, readOnly: true}
            - {name: home, mountPath: /var/lib/holdfast}
            - {name: tmp, mountPath: /tmp} # holds a copy of etcd's database during the import
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-holdfast-0}
        - name: keys
          secret: {secretName: holdfast, defaultMode: 256}
        - {name: home, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
