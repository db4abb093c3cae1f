package member

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestKilledBeforeMemberInfo kills a new member when it has a log and no memberInfo yet. The next start has to know whether it replaces a
// lost member: otherwise it would stay a learner.
func TestKilledBeforeMemberInfo(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		made  bootstrap.Info
		stale *bootstrap.Info // of an attempt that did not come as far as the log
	}{
		"replaces":                {made: bootstrap.Info{Cluster: 7, Member: 8, Replaces: true}},
		"founds":                  {made: bootstrap.Info{Cluster: 7, Member: 8}},
		"first tried to replace":  {made: bootstrap.Info{Cluster: 7, Member: 8}, stale: &bootstrap.Info{Cluster: 7, Member: 9, Replaces: true}},
		"replaces, second answer": {made: bootstrap.Info{Cluster: 7, Member: 8, Replaces: true}, stale: &bootstrap.Info{Cluster: 7, Member: 9, Replaces: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := config.Etcd()
			c.DataDir = filepath.Join(t.TempDir(), "data")
			start := func(then func(*Disk) error) *Disk {
				t.Helper()
				env := System(slog.New(slog.DiscardHandler))
				data, err := datadir.Open(c, env.DataDir())
				if err != nil {
					t.Fatal(err)
				}
				defer data.Close()
				d := &Disk{Config: c, Env: env, Data: data, Fail: func(err error) { t.Error(err) }, OnCorrupt: func(repair.Corruption) {}}
				if test.stale != nil && data.Fresh() {
					err = data.StoreJSON(layout.Replaces, test.stale)
				}
				err = errors.Join(err, d.Open(t.Context(), func(context.Context) (*bootstrap.Member, error) {
					others := []state.Member{{ID: 1, Name: "m0", PeerURLs: []string{"https://127.0.0.1:1"}}}
					return &bootstrap.Member{Info: test.made, Members: others, Level: 1}, nil
				}))
				if err != nil {
					t.Fatal(err)
				}
				if err := errors.Join(then(d), d.Store.Close()); err != nil {
					t.Fatal(err)
				}
				return d
			}
			start(func(*Disk) error { return nil }) // killed
			for range 2 {
				want := test.made
				want.Mode, want.Token = config.ModeEtcd, c.Bootstrap.Token
				if got := start((*Disk).KeepInfo).Info; got != want {
					t.Errorf("it is %+v, want %+v", got, want)
				}
			}
		})
	}
}
