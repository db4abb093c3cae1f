package datadir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
)

// outsideData returns an Env in which every key outside the data directory has the placement p.
func outsideData(p Placement) Env {
	return Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler), Mounts: func(data, key string) (Placement, error) {
		if Within(data, key) {
			return Placement{}, nil
		}
		return p, nil
	}}
}

func TestEphemeralKeyIsRefusedOrReported(t *testing.T) {
	t.Parallel()
	anonymous := Placement{Container: true, Pod: true, Ephemeral: "an anonymous volume"}
	supplied := Placement{Container: true, Ephemeral: "an emptyDir volume", ReadOnly: true}
	for name, test := range map[string]struct {
		placement                   Placement
		configured, hasKey, hasData bool
		refused, reported           bool
	}{
		"default key":               {placement: anonymous, refused: true},
		"configured key":            {placement: anonymous, configured: true, refused: true},
		"leftover default key":      {placement: anonymous, hasKey: true, refused: true},
		"existing member":           {placement: anonymous, hasKey: true, hasData: true, reported: true},
		"supplied, writable key":    {placement: anonymous, configured: true, hasKey: true, reported: true},
		"supplied, read-only key":   {placement: supplied, configured: true, hasKey: true},
		"configured, host's memory": {placement: Placement{Volatile: true}, configured: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := config.Etcd()
			c.DataDir = filepath.Join(t.TempDir(), "data")
			if test.configured {
				c.Seal.KEK = "file:" + c.DataDir + ".kek"
			}
			if test.hasKey {
				_, err := opened(t, c, Env{})
				if err == nil && !test.hasData {
					err = os.RemoveAll(c.DataDir)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			d, err := Open(c, outsideData(test.placement))
			if test.refused {
				if !errors.Is(err, ErrKeyLocation) || !strings.Contains(hintOf(err), "secretKeyRef") {
					t.Errorf("got %v with the hint %q", err, hintOf(err))
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			problems := d.Keys().Problems()
			if slices.ContainsFunc(problems, func(p admintypes.SealProblem) bool { return p.Reason == problem.KEKEphemeral.Reason }) != test.reported {
				t.Errorf("got the problems %+v", problems)
			}
		})
	}
}
