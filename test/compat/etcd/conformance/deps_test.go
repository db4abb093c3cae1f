//go:build tidy

package main

// The suites import these packages, so `go mod tidy` must keep their requirements. The build tag keeps
// etcd's server out of every build and of `make lint`.
import (
	_ "github.com/stretchr/testify/require"
	_ "go.etcd.io/etcd/etcdutl/v3/snapshot"
	_ "go.etcd.io/etcd/tests/v3/framework/e2e"
	_ "go.etcd.io/etcd/tests/v3/framework/integration"
	_ "go.etcd.io/etcd/tests/v3/robustness/report"
)
