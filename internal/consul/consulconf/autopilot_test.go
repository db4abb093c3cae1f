package consulconf

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
)

func TestAutopilot(t *testing.T) {
	t.Parallel()
	read := func(block string) (*Result, error) {
		return parse(t, []string{"-data-dir", "d", "-bind", "127.0.0.1", "-server", "-hcl", "autopilot {" + block + "}"})
	}
	for block, want := range map[string]autopilot.Config{
		`min_quorum = 0`: autopilot.Defaults(),
		`cleanup_dead_servers = false, min_quorum = 5, max_trailing_logs = 9, last_contact_threshold = "1s", server_stabilization_time = "0s"`: {
			MinQuorum: 5, MaxTrailingLogs: 9, LastContactThreshold: time.Second,
		},
	} {
		got, err := read(block)
		if err != nil {
			t.Fatalf("%s: %v", block, err)
		}
		if got.Config.Consul.Autopilot != want {
			t.Errorf("%s: %+v, want %+v", block, got.Config.Consul.Autopilot, want)
		}
	}
	for key, value := range map[string]string{"min_quorum": "-1", "max_trailing_logs": "-1", "last_contact_threshold": `"-1s"`, "server_stabilization_time": `"-1s"`} {
		if _, err := read(key + " = " + value); err == nil || !strings.Contains(err.Error(), "autopilot."+key) {
			t.Errorf("%s = %s: %v", key, value, err)
		}
	}
}
