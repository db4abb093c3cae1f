package datadir

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/base/layout"
)

func TestUnfinishedAttemptLeavesOnlyEarlierFiles(t *testing.T) {
	t.Parallel()
	for _, crash := range []bool{false, true} {
		k := newKeyed(t, nil)
		var attempt sync.WaitGroup
		attempt.Go(func() {
			_ = k.Attempt(func() error {
				if err := errors.Join(k.Store("root-key", []byte("x")), os.WriteFile(k.Path("CREATING"), nil, 0o600), os.Mkdir(k.Path("state-1"), 0o700)); err != nil {
					t.Error(err)
				}
				if crash {
					runtime.Goexit()
				}
				return errors.New("a backup is corrupt")
			})
		})
		if attempt.Wait(); crash {
			k.restart(true)
		}
		for name, want := range map[string]bool{"pki/secret": true, "pki/root-key": false, "pki/" + layout.BeforeRestore: false, "state-1": false} {
			if got, err := k.exists(name); err != nil || got != want {
				t.Errorf("crash %v: %s exists: %v, %v; want %v", crash, name, got, err, want)
			}
		}
	}
}
