//go:build tidy

package main

// The suite imports these packages, so `go mod tidy` must keep their requirements. The build tag keeps
// etcd's server out of every build and of `make lint`.
import (
	_ "github.com/stretchr/testify/require"
	_ "go.etcd.io/etcd/tests/v3/framework"
	_ "go.etcd.io/etcd/tests/v3/framework/e2e"
	_ "go.etcd.io/etcd/tests/v3/framework/integration"
	_ "go.etcd.io/etcd/tests/v3/robustness/failpoint"
	_ "go.etcd.io/etcd/tests/v3/robustness/report"
	_ "go.etcd.io/etcd/tests/v3/robustness/scenarios"
	_ "go.etcd.io/etcd/tests/v3/robustness/validate"
	_ "go.etcd.io/gofail/runtime"
)
