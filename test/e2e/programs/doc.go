// Package programs runs Holdfast with the real programs that depend on it, such as dockerd, nginx,
// kube-apiserver and Prometheus, and with an S3 server and Vault.
package programs
