package upgrade

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// TestRollingConsulServers upgrades Consul servers from recent releases, and downgrades a server
// after the last server was upgraded. A client agent of the release writes in each mixed state.
func TestRollingConsulServers(t *testing.T) {
	if testing.Short() {
		t.Skip("`make verify` runs it")
	}
	t.Parallel()
	eachRecentRelease(t, rollConsulServers)
}

func rollConsulServers(t *testing.T, release release) {
	r := startRolling(t, release, clustertest.Consul)
	agent := r.NewAgent("client")
	agent.Binary = r.former
	agent.Start()
	written := 0
	expect := func(level int) {
		t.Helper()
		r.Settle()
		written++
		agent.Eventually("the agent accepts a write", func() error {
			return agent.Call(clustertest.ConsulHTTP, fmt.Sprint("PUT /v1/kv/step/", written), "value", nil)
		})
		for _, m := range r.Members {
			m.Eventually(fmt.Sprintf("%s has %d keys at feature level %d", m, written, level), func() error {
				var keys []string
				var status upgradeStatus
				err := steps(
					func() error { return m.Call(clustertest.ConsulHTTP, "GET /v1/kv/step/?keys&stale", nil, &keys) },
					func() error { return m.Call(clustertest.ConsulHTTP, "GET /holdfast/v1/upgrade", nil, &status) },
				)
				if err == nil && (len(keys) != written || status.FeatureLevel != level) {
					err = fmt.Errorf("got %q at level %d", keys, status.FeatureLevel)
				}
				return err
			})
		}
	}
	expect(r.release.level)
	for _, step := range []struct {
		member int
		binary string
	}{{0, r.today}, {1, r.today}, {2, r.today}, {1, r.former}, {1, r.today}} {
		m := r.Members[step.member]
		_ = m.Stop()
		m.Binary = step.binary
		m.Start()
		expect(r.release.level)
	}
	if r.release.level < int(state.MaxLevel) {
		r.Admin.Retry("upgrade", "finish", "--endpoints", r.Admin.URL(clustertest.ConsulHTTP))
		expect(int(state.MaxLevel))
	}
}
