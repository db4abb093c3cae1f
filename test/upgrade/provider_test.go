package upgrade

import (
	"testing"
	"time"
)

// TestGoldenProviderSlots checks that each provider and the recovery code open a released keyring
// alone, both before and after the current code has rotated the KEK.
func TestGoldenProviderSlots(t *testing.T) {
	t.Parallel()
	eachFormat(t, providerName, "", openWithEachProvider)
}

func openWithEachProvider(t *testing.T, format string) {
	s, r := open(t, format, providerName, time.Minute)
	s.socket = true
	w, locations := etcdWay(), startProviders(t)
	eachOpensAlone := func() {
		t.Helper()
		for _, source := range append([]string{"recovery-file:" + s.Path(sealCodeFile)}, locations...) {
			s.Must("debug", "scrub", "--data-dir", s.DataDir, "--seal-kek", source)
		}
	}
	eachOpensAlone()
	check(t, s.useProviders(locations...))
	check(t, s.Open(w, &r))
	compare(t, s, &r)
	s.Must(s.onKeyring(w, false, "rotate", "kek", "--recovery-file", s.Path(sealCodeFile))...)
	check(t, s.shutDown())
	eachOpensAlone()
}
