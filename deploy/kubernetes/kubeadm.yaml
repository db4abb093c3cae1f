# kubeadm runs Holdfast in place of etcd on its control plane nodes: kubeadm init --config kubeadm.yaml
# Before that, on each of these nodes (docs/cluster/containers.md): load the image under the name below, and copy patches/etcd.yaml to
# /etc/kubernetes/patches.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  local:
    imageRepository: localhost # the image is localhost/etcd:0.1.0
    imageTag: "0.1.0"
    extraArgs:
      # The key that opens the data directory. It is made at the first start; keep a copy elsewhere.
      - name: seal-kek
        value: file:/etc/kubernetes/pki/etcd/sealing.key
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
patches:
  directory: /etc/kubernetes/patches
