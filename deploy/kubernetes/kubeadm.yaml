# Configures kubeadm to run Holdfast instead of etcd on the control plane nodes. Usage: kubeadm init --config kubeadm.yaml
# First, on each control plane node, load the image under the name below and copy patches/etcd.yaml to
# /etc/kubernetes/patches. See docs/cluster/containers.md.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  local:
    imageRepository: localhost # the image is localhost/etcd:1.0.0-rc.3
    imageTag: "1.0.0-rc.3"
    extraArgs:
      # The key encryption key (KEK) for the data directory. It is generated on first start. Keep a copy in a safe place.
      - name: seal-kek
        value: file:/etc/kubernetes/pki/etcd/sealing.key
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
patches:
  directory: /etc/kubernetes/patches
