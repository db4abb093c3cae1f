package consulconf

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// TestZeroIsNotUnsaid: a zero that is written holds. What is not written, or null, is Consul's default, which may depend on the mode.
func TestZeroIsNotUnsaid(t *testing.T) {
	t.Parallel()
	const server = `"server": true, "bootstrap": true`
	for _, c := range []struct {
		keys string
		get  func(*config.Config) any
		want any
	}{
		{``, func(c *config.Config) any { return c.Consul.MaxStale }, 87600 * time.Hour},
		{`"dns_config": {"max_stale": null}`, func(c *config.Config) any { return c.Consul.MaxStale }, 87600 * time.Hour},
		{`"dns_config": {"max_stale": "0s"}`, func(c *config.Config) any { return c.Consul.MaxStale }, time.Duration(0)},
		{``, func(c *config.Config) any { return c.Consul.UpdateInterval }, 5 * time.Minute},
		{`"check_update_interval": "0s"`, func(c *config.Config) any { return c.Consul.UpdateInterval }, time.Duration(0)},
		{`"dns_config": {"service_ttl": {"*": "10s", "web": "0s"}}`, func(c *config.Config) any { d, ok := c.Consul.ServiceTTL["web"]; return ok && d == 0 }, true},
		{`"performance": {"raft_multiplier": 0}`, func(c *config.Config) any { return c.Raft.Election }, config.ConsulAgent().Raft.Election},
		{`"ports": {"http": 0, "dns": 0}`, func(c *config.Config) any { return len(c.Consul.HTTP) + len(c.Consul.DNS) }, 0},

		{``, func(c *config.Config) any { return c.Consul.LeaveOnTerm }, true},
		{`"leave_on_terminate": null`, func(c *config.Config) any { return c.Consul.LeaveOnTerm }, true},
		{`"leave_on_terminate": false`, func(c *config.Config) any { return c.Consul.LeaveOnTerm }, false},
		{server, func(c *config.Config) any { return c.Consul.LeaveOnTerm }, false},
		{server + `, "leave_on_terminate": true`, func(c *config.Config) any { return c.Consul.LeaveOnTerm }, true},
		{``, func(c *config.Config) any { return c.Consul.LeaveOnInt }, true},
		{`"skip_leave_on_interrupt": true`, func(c *config.Config) any { return c.Consul.LeaveOnInt }, false},
		{server, func(c *config.Config) any { return c.Consul.LeaveOnInt }, false},
		{server + `, "skip_leave_on_interrupt": false`, func(c *config.Config) any { return c.Consul.LeaveOnInt }, true},
	} {
		content := minimal
		if c.keys != "" {
			content = strings.TrimSuffix(minimal, "}") + ", " + c.keys + "}"
		}
		r, err := parse(t, nil, content)
		if err != nil {
			t.Errorf("%s: %v", c.keys, err)
		} else if got := c.get(r.Config); got != c.want {
			t.Errorf("%s: %v, want %v", c.keys, got, c.want)
		}
	}
	if _, err := parse(t, nil, strings.TrimSuffix(minimal, "}")+`, "dns_config": {"udp_answer_limit": 0}}`); err == nil {
		t.Error("answers of no records are accepted")
	}
}

// TestWeightsOfAFile: a file may leave one of them out, and may say that an instance with warnings gets nothing.
func TestWeightsOfAFile(t *testing.T) {
	t.Parallel()
	for weights, want := range map[string][2]int{`{"passing": 10}`: {10, 1}, `[{"passing": 10}]`: {10, 1}, `{"Warning": 5}`: {1, 5}, `{"passing": 3, "warning": 0}`: {3, 0}, `{}`: {1, 1}, `{"passing": null, "warning": 0}`: {1, 0}} {
		r, err := parse(t, nil, strings.TrimSuffix(minimal, "}")+`, "service": {"name": "web", "weights": `+weights+`}}`)
		if err != nil {
			t.Errorf("%s: %v", weights, err)
			continue
		}
		var def agent.ServiceDefinition
		if err := json.Unmarshal(r.Config.Consul.Services[0], &def); err != nil || def.Weights.Passing != want[0] || def.Weights.Warning != want[1] {
			t.Errorf("%s: %+v %v", weights, def.Weights, err)
		}
	}
}
