package consulagent_test

import (
	"log/slog"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// member is one agent under test.
type member struct {
	t      *testing.T
	config *config.Config
	log    *testkit.Log
}

func (m *member) env() node.Env {
	m.log = testkit.NewLog(m.t, m.config.Name)
	env := node.System(slog.New(slog.NewTextHandler(m.log, &slog.HandlerOptions{Level: slog.LevelDebug})))
	env.UserConfigDir = ""
	return env
}

// logs waits until the member's log holds text.
func (m *member) logs(text string) {
	m.t.Helper()
	testkit.Until(m.t, "the log holds "+text, func() bool { return strings.Contains(m.log.String(), text) })
}
