package datadir

import (
	"context"
	"fmt"
	"os"
	"slices"
)

// testStart returns what a start would find. The argument is a test that has just finished, which
// may have used a credential, a passphrase or a code from memory. The member keeps those, so that
// it can still rotate its keys after their medium was removed. The caller holds k.change.
func (k *Keys) testStart(ctx context.Context, now sourceTest) sourceTest {
	if k.d.offline { // this process has just read the source
		return now
	}
	t := sourceTest{source: now.source}
	s, err := k.d.key.load(false, &source{entries: now.source.entries, lines: now.source.lines, stale: true})
	if t.err = err; err == nil {
		for _, e := range s.entries {
			if i := slices.IndexFunc(now.results, func(r entryTest) bool { return e.err == nil && r.kek == e.kek }); i >= 0 {
				t.results = append(t.results, now.results[i]) // a provider that has just been asked
			} else {
				t.results = append(t.results, k.testEntry(ctx, e, sourceTest{}))
			}
		}
	}
	switch {
	case len(t.slots()) > 0: // a start may fail at another default location before it gets here
		if _, _, t.err = k.d.findKey(k.d.places, func(at Key) (err error) {
			if at.String() != k.d.key.String() {
				_, _, err = k.d.openWith(at)
			}
			return err
		}); t.err != nil {
			t.results = nil
		}
	case len(now.slots()) == 0:
		t.fallback = now.fallback
	default:
		t.fallback, _ = k.findFallback(t.failure())
	}
	return t
}

// checkRereadable returns an error if the location is a pipe or a device, on which a read could block.
func (k Key) checkRereadable() error {
	if info, err := os.Stat(k.at); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file, so the member cannot test what it will supply at the next start", k.at)
	}
	return nil
}
