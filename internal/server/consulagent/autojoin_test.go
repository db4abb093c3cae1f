package consulagent

import (
	"strings"
	"testing"
)

func TestDiscoverOutputStaysOutOfErrors(t *testing.T) {
	t.Parallel()
	for provider, want := range map[string]string{
		"good":    "192.0.2.1 [2001:db8::1]:8301",
		"failing": "exit status 1",
		"k8s":     "headless Service",
		"echoing": "did not print a list of addresses",
	} {
		found, err := runDiscover(t.Context(), "testdata/discover", "provider="+provider+` key="hunter2 $(x)"`)
		got := strings.Join(found, " ")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q and no secret", provider, got, want)
		}
	}
}
