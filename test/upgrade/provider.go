package upgrade

import (
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// providerName names the golden data of a `holdfast etcd` member whose keyring has a slot for each
// of two KMS plugins, and a recovery code.
const providerName = "etcd-providers"

func etcdWay() Way { return Ways()[1] }

// startProviders starts the plugins of the golden data, and returns their locations.
func startProviders(t testkit.TB) (locations []string) {
	for _, id := range []string{"golden-1", "golden-2"} {
		plugin := providertest.StartKMS(t)
		plugin.UseFixedKey(id)
		locations = append(locations, plugin.Location())
	}
	return locations
}

// useProviders lists providers in the member's default key file.
func (s *Server) useProviders(locations ...string) error {
	return steps(
		func() error { return os.RemoveAll(s.Path("data.kek")) },
		func() error {
			return os.WriteFile(s.Path("data.kek"), []byte(strings.Join(locations, "\n")+"\n"), 0o400)
		},
	)
}

// WriteProviders creates the golden data with provider slots in out.
func WriteProviders(t testkit.TB, binary, out string) error {
	w, locations := etcdWay(), startProviders(t)
	w.prepare = func(s *Server) error { return s.useProviders(locations...) }
	return write(t, binary, w, filepath.Join(out, providerName), func(g *golden) error { return g.rotateAndRecord(w) })
}
