package cmdutil

import (
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/contexts"
)

// TestServiceContext: root administers the service that a package has installed, until root has a context of its own.
func TestServiceContext(t *testing.T) {
	t.Parallel()
	own, service := t.TempDir(), t.TempDir()
	dirs := []string{own, service}
	name := func() string {
		f, err := VisibleContexts(dirs)
		if err != nil {
			t.Fatal(err)
		}
		c, err := f.Get("")
		if err != nil && !errors.Is(err, contexts.ErrNone) {
			t.Fatal(err)
		}
		return c.Name
	}
	if got := name(); got != "" {
		t.Errorf("without any context: %q", got)
	}
	save := func(dir, name string) {
		if err := contexts.Save(dir, contexts.Context{Name: name, Endpoints: []string{"https://127.0.0.1:2379"}}, contexts.Credentials{}); err != nil {
			t.Fatal(err)
		}
	}
	save(service, "aaaa")
	if got := name(); got != "aaaa" {
		t.Errorf("with the service's context: %q", got)
	}
	none := errors.New("none")
	if err := ExplainServiceContext(none, "aa", dirs); !strings.Contains(err.Error(), "belongs to the service") {
		t.Errorf("changing the service's context: %v", err)
	}
	if err := ExplainServiceContext(none, "bb", dirs); err != none {
		t.Errorf("changing a context that nobody has: %v", err)
	}
	save(own, "bbbb")
	if got := name(); got != "bbbb" {
		t.Errorf("with a context of root's own: %q", got)
	}
	if err := ExplainServiceContext(none, "aa", dirs); err != none {
		t.Errorf("changing a context that is not shown: %v", err)
	}
}
