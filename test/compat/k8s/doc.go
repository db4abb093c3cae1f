//go:build kubernetes

// Package k8s compares Holdfast with Kubernetes' providers of encrypted values, its parser of
// EncryptionConfiguration, and its client of KMS v2.
//
// The separate module keeps that code out of the binary, and the build tag keeps it out of
// `make lint`.
package k8s
