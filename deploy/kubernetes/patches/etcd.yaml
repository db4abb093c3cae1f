# This kubeadm patch runs the container as root. The image defaults to a non-root user, but kubeadm's etcd
# certificates are owned by root.
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
spec:
  securityContext:
    runAsUser: 0
    runAsGroup: 0
  containers:
    - name: etcd
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
          # The CIS benchmark and Kubespray give /var/lib/etcd to the user etcd, with mode 0700.
          add: [DAC_OVERRIDE]
