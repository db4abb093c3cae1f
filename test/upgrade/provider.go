package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/providertest"
)

// providerName names the golden data of a `holdfast etcd` member whose keyring has a slot for each
// of two KMS plugins, and a recovery code.
const providerName = "etcd-providers"

func etcdWay() Way { return Ways()[1] }

// startProviders starts the plugins of the golden data, and returns their locations.
func startProviders(t providertest.TB) (locations []string) {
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
		func() error { return os.RemoveAll(s.path("data.kek")) },
		func() error {
			return os.WriteFile(s.path("data.kek"), []byte(strings.Join(locations, "\n")+"\n"), 0o400)
		},
	)
}

// WriteProviders creates the golden data with provider slots in out.
func WriteProviders(binary, out string) error {
	var t outsideTest
	defer t.close()
	w, locations := etcdWay(), startProviders(&t)
	w.prepare = func(s *Server) error { return s.useProviders(locations...) }
	return write(binary, w, filepath.Join(out, providerName), func(g *golden) error { return g.rotateAndRecord(w) })
}

// outsideTest implements providertest.TB for the program that writes golden data.
type outsideTest struct{ cleanups []func() }

// Helper implements providertest.TB.
func (*outsideTest) Helper() {}

// Cleanup implements providertest.TB.
func (t *outsideTest) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

// Fatalf implements providertest.TB.
func (*outsideTest) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// Skipf implements providertest.TB.
func (t *outsideTest) Skipf(format string, args ...any) { t.Fatalf(format, args...) }

func (t *outsideTest) close() {
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
}
