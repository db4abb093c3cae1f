// Package apiserver moves a real kube-apiserver from etcd to Holdfast and back, while its clients work, and has a real kubeadm set up control planes
// with Holdfast as their store and follows the runbooks for backup, restore and member replacement on them.
// It takes a kube-apiserver through the rotation and disabling of KMS keys.
// It also compares Holdfast with etcd under Kubernetes' own tests of its storage, and under the load of a large cluster.
//
// The module builds the kube-apiserver and kubeadm too, and its go.mod has the versions of both.
package apiserver
