package wait

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func TestAllowLookupExtendsTheTimeoutOnlyForNames(t *testing.T) {
	for rawURL, want := range map[string]time.Duration{
		"https://db1.example.com:2380": lookupTimeout,
		"http://db1:2380":              lookupTimeout,
		"https://10.0.0.1:2380":        time.Second,
		"https://[fd00::1]:2380":       time.Second,
		"unix://db1:2380":              time.Second,
		":":                            time.Second,
	} {
		if got := AllowLookup(rawURL, time.Second); got != want {
			t.Errorf("%s: got %v, want %v", rawURL, got, want)
		}
	}
}

func FuzzAllowLookup(f *testing.F) {
	f.Add("https://db1:2380")
	f.Fuzz(func(t *testing.T, rawURL string) {
		fuzztest.Limit(t, len(rawURL))
		if got := AllowLookup(rawURL, time.Minute); got != time.Minute {
			t.Errorf("a long timeout has changed to %v", got)
		}
	})
}
