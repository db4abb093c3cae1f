//go:build linux

package standby

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/node"
)

// A standby renews its certificate, restarts and takes over without its key file. The new member,
// which has no unencrypted key either, makes the previous cluster read-only when it returns.
func TestFailoverWithoutKeyFiles(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b", func(c *config.Config) { c.Auth.AdminKey = config.AdminKeyNone })
	must(t, os.Remove(b.from.KeyFile))
	b.stop()
	stopped, err := datadir.OpenKeys(b.config, b.env.DataDir()) // the feature level is read from the copy
	must(t, err)
	_, err = stopped.Keys().Do(t.Context(), admintypes.SealRequest{Op: admintypes.SealAddSlot, To: "file:" + filepath.Join(t.TempDir(), "spare")})
	must(t, errors.Join(err, stopped.Close()))
	for _, step := range []string{"stage", "apply", "finish"} {
		a.rotate(step, false)
	}
	must(t, b.follow(false))
	b.catchUp(a)
	sockets, err := filepath.Glob(filepath.Join(b.env.UserConfigDir, "holdfast", "run", "*.sock"))
	if err != nil || len(sockets) != 1 {
		t.Fatalf("the standby's admin sockets: %v, %v", sockets, err)
	}
	local := (&node.RemoteCluster{Endpoints: []string{contexts.SocketScheme + sockets[0]}}).Client(b.env)
	var keys admintypes.SealState
	must(t, local.Call(t.Context(), admintypes.PathSeal, admintypes.SealRequest{Op: admintypes.SealRotateData}, &keys))
	if keys.Generation != 2 {
		t.Errorf("got generation %d after a rotation, want 2", keys.Generation)
	}
	wantText(t, local.Status(t.Context(), new(node.Status)), "this host runs a standby")

	a.stop()
	b.mustTakeOver(true)

	a.serve()
	b.write()
	a.until("it is read-only", func() bool { return !a.writable() })
	if _, err := os.Stat(b.from.KeyFile); err == nil || len(contexts.Keys(b.env.UserConfigDir)) > 0 {
		t.Error("the standby's host has an unencrypted key")
	}
}
