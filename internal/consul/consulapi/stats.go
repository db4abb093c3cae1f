package consulapi

import (
	"context"
	"runtime"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/consul/agent"
)

// leaderTimeout is how long agent/self waits for the leader lookup. The rest of the response is
// local.
const leaderTimeout = time.Second

// stats returns the Stats of agent/self, which `consul info` prints.
func (c *call) stats() map[string]map[string]string {
	o := &c.api.o
	consul := map[string]string{"server": strconv.FormatBool(o.Server), "leader_addr": ""}
	leads := false
	ctx, cancel := context.WithTimeout(c.r.Context(), leaderTimeout)
	defer cancel()
	servers, _ := o.Directory.Servers(ctx, c.who) // on error, report that no leader is known
	for _, s := range servers {
		if s.Leader {
			consul["leader_addr"], leads = s.Address, s.Name == o.Node
		}
	}
	if o.Server {
		consul["leader"] = strconv.FormatBool(leads)
	}
	members := o.Agent.Members()
	failed, left := 0, 0
	for _, m := range members {
		switch m.Status {
		case agent.MemberFailed:
			failed++
		case agent.MemberLeft:
			left++
		}
	}
	stats := map[string]map[string]string{
		"agent":  {"checks": strconv.Itoa(len(o.Agent.Checks())), "services": strconv.Itoa(len(o.Agent.Services()))},
		"build":  {"version": o.Version},
		"consul": consul,
		"runtime": {
			"arch": runtime.GOARCH, "os": runtime.GOOS, "version": runtime.Version(), "cpu_count": strconv.Itoa(runtime.NumCPU()),
			"goroutines": strconv.Itoa(runtime.NumGoroutine()), "max_procs": strconv.Itoa(runtime.GOMAXPROCS(0)),
		},
		"serf_lan": {
			"members": strconv.Itoa(len(members)), "failed": strconv.Itoa(failed), "left": strconv.Itoa(left),
			"encrypted": strconv.FormatBool(o.Agent.Encrypted()),
		},
	}
	if refused := o.Agent.Refused(); refused > 0 {
		stats["agent"]["refused_changes"] = strconv.Itoa(refused)
	}
	if o.Stats != nil {
		o.Stats(stats)
	}
	return stats
}
