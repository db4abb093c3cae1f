package console

import (
	"net/url"
	"slices"
	"testing"
)

// FuzzConsulURL checks that a bookmark leads only to a page of the console.
func FuzzConsulURL(f *testing.F) {
	for _, seed := range []string{"dc1", "dc1/services/a%2Fb/instances/n/i", "dc1/kv//x/edit", "dc1/nodes/%zz"} {
		f.Add(seed)
	}
	pages := []string{"services", "services/service", "services/instance", "nodes", "nodes/node", "kv", "kv/key"}
	f.Fuzz(func(t *testing.T, path string) {
		to, ok := fromConsulURL(path, "dc1")
		if u, err := url.Parse(to); ok && (err != nil || u.Host != "" || !slices.Contains(pages, u.Path)) {
			t.Errorf("%q leads to %q", path, to)
		}
	})
}
