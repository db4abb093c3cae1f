//go:build unix

package contexts

import (
	"sync"
	"testing"
)

func TestConcurrentWritersKeepAllContexts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var writers sync.WaitGroup
	for _, name := range []string{"a", "b", "c"} {
		writers.Go(func() {
			if err := Save(dir, Context{Name: "key-" + name}, Credentials{}); err != nil {
				t.Error(err)
			}
			if _, err := Use(dir, "key-"+name); err != nil {
				t.Error(err)
			}
		})
		writers.Go(func() {
			if err := SaveLocal(dir, Context{Name: "local-" + name}, nil); err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	if f, err := Load(dir); err != nil || len(f.Contexts) != 6 {
		t.Errorf("%d contexts, %v; want 6", len(f.Contexts), err)
	}
}
