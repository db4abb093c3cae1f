//go:build unix

package contexts

import (
	"os"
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

func TestClaimIsNotCopied(t *testing.T) {
	t.Parallel()
	dir, image := t.TempDir(), t.TempDir()
	var c Claim
	for range 2 {
		if err := c.Hold(dir, "a"); err != nil || !Claimed(dir, "a") {
			t.Fatalf("got no claim and error %v, want a claim", err)
		}
	}
	if err := os.CopyFS(image, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if Claimed(image, "a") || Claimed(dir, "b") {
		t.Error("the claim also covers a copy or another member")
	}
	if c.Release(); Claimed(dir, "a") {
		t.Error("the claim remains after its release")
	}
}
