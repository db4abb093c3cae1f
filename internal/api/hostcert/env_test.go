package hostcert

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func TestEnvFollowsTheMembersUnlessEdited(t *testing.T) {
	t.Parallel()
	const written = EnvHeading + "shop.\nHOLDFAST_ENDPOINTS=https://a:1\nETCDCTL_ENDPOINTS=https://a:1\nETCDCTL_CERT=/x\nCONSUL_HTTP_ADDR=https://a:2\n"
	before, after := Addresses{Endpoints: []string{"https://a:1"}}, Addresses{Endpoints: []string{"https://b:1", "https://c:1"}}
	marked, _, _ := before.Apply(written)
	proxied, _, _ := before.Apply(strings.Replace(marked, "a:2", "a:9", 1))
	separate, _, _ := Addresses{before.Endpoints, "https://other:2"}.Apply(strings.Replace(written, "a:2", "other:2", 1))
	for name, c := range map[string]struct {
		text   string
		want   string // the values of the four variables
		edited []string
	}{
		"unchanged":                 {marked, "https://b:1,https://c:1 https://b:1,https://c:1 /x https://b:2", nil},
		"CRLF and another path":     {strings.NewReplacer("\n", "\r\n", "/x", "/y").Replace(marked), "https://b:1,https://c:1 https://b:1,https://c:1 /y https://b:2", nil},
		"one load balancer":         {strings.Replace(marked, "ETCDCTL_ENDPOINTS=https://a", "ETCDCTL_ENDPOINTS=https://lb", 1), "https://b:1,https://c:1 https://lb:1 /x https://b:2", []string{"ETCDCTL_ENDPOINTS"}},
		"the local Consul agent":    {strings.Replace(marked, "https://a:2", "http://localhost:2", 1), "https://b:1,https://c:1 https://b:1,https://c:1 /x http://localhost:2", nil},
		"Consul on its own address": {separate, "https://b:1,https://c:1 https://b:1,https://c:1 /x https://other:2", nil},
		"a proxy on a member":       {proxied, "https://b:1,https://c:1 https://b:1,https://c:1 /x https://a:9", []string{"CONSUL_HTTP_ADDR"}},
		"outdated, without digest":  {written, "https://a:1 https://a:1 /x https://a:2", []string{"HOLDFAST_ENDPOINTS", "ETCDCTL_ENDPOINTS", "CONSUL_HTTP_ADDR"}},
		"another program's file":    {strings.TrimPrefix(written, EnvHeading), "https://a:1 https://a:1 /x https://a:2", nil},
	} {
		text, _, edited := after.Apply(c.text)
		var values []string
		for line := range strings.Lines(text) {
			if _, value, ok := strings.Cut(line, "="); ok {
				values = append(values, strings.TrimSpace(value))
			}
		}
		if got := strings.Join(values, " "); got != c.want || !slices.Equal(edited, c.edited) {
			t.Errorf("%s: got %q with %q left alone, want %q with %q", name, got, edited, c.want, c.edited)
		}
		if again, changed, _ := after.Apply(text); again != text || changed {
			t.Errorf("%s: a second update gives %q, want %q", name, again, text)
		}
	}
}

func FuzzEnvUpdateKeepsOtherLines(f *testing.F) {
	f.Add(EnvHeading + "a\nETCDCTL_ENDPOINTS=https://b:1\nCONSUL_HTTP_ADDR='https://[::1]:2'\nOTHER=1")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		others := func(text string) []string {
			return slices.DeleteFunc(strings.SplitAfter(text, "\n"), func(line string) bool {
				return strings.HasPrefix(line, envMark) || strings.Contains(line, "_ENDPOINTS") || strings.HasPrefix(line, "CONSUL_HTTP_ADDR")
			})
		}
		if got, _, _ := (Addresses{Endpoints: []string{"https://b:1"}}).Apply(text); !slices.Equal(others(got), others(text)) {
			t.Errorf("got %q, want the other lines of %q unchanged", got, text)
		}
	})
}
