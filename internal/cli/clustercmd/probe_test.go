package clustercmd

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestOnlyListedMembersTellSystemdThatTheyWait(t *testing.T) {
	path := filepath.Join(testkit.SocketDir(t), "notify")
	systemd, err := net.ListenPacket("unixgram", path)
	testkit.Check(t, err)
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	m := inprocess.NewServer(t, "a")
	for _, m.Config.Cluster.Members = range [][]string{nil, {"a", "b"}} {
		testkit.Check(t, supervised(t.Context(), m.Config, m.Env, func(_ context.Context, c *config.Config, env member.Env) error {
			if env.Waiting != nil {
				env.Waiting(fmt.Sprint(c.Cluster.Members, "\nMAINPID=1\x00", strings.Repeat("é", 5000)))
			}
			return nil
		}))
	}
	testkit.Check(t, systemd.SetReadDeadline(time.Now().Add(testkit.Patience)))
	message := make([]byte, 4096)
	n, _, err := systemd.ReadFrom(message)
	if err != nil || n == len(message) || !bytes.HasPrefix(message, []byte("READY=1\nSTATUS=[a b] MAINPID=1 é")) {
		t.Errorf("systemd received %.60q (%d bytes, %v), want READY and one short status line", message, n, err)
	}
}
