# Configures a kubeadm control plane to use an external Holdfast cluster. Usage: kubeadm init --config kubeadm-external.yaml
# Create the three files with "holdfast cert issue" (see docs/cluster/containers.md), and replace the endpoints with your members.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  external:
    endpoints:
      - https://store1.example.com:2379
      - https://store2.example.com:2379
      - https://store3.example.com:2379
    caFile: /etc/kubernetes/pki/holdfast/ca.pem
    certFile: /etc/kubernetes/pki/holdfast/cert.pem
    keyFile: /etc/kubernetes/pki/holdfast/key.pem
