//go:build kubernetes

// Package apiserver tests Holdfast as the store of Kubernetes; see
// docs/development/kubernetes-tests.md. The module's go.mod also pins the Kubernetes programs that
// the tests build.
//
// The build tag keeps Kubernetes' packages out of `make lint`.
package apiserver
