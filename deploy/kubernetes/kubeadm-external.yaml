# kubeadm's control plane stores everything in a Holdfast that runs on other hosts: kubeadm init --config kubeadm-external.yaml
# The three files come from "holdfast ca issue" (docs/cluster/containers.md). Write the names of your members.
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
