package consulapi

import "testing"

func TestKVPages(t *testing.T) {
	t.Parallel()
	l := start(t, nil)
	l.run([]exchange{
		{"PUT", "/v1/kv/a/1", "", 200, "true"},
		{"PUT", "/v1/kv/a/2", "", 200, "true"},
		{"PUT", "/v1/kv/b%20%FF", "v", 200, "true"},
		{"GET", "/v1/kv/?keys&limit=0", "", 400, "Invalid limit: expected a positive number"},
		{"GET", "/v1/kv/?keys&limit=x", "", 400, "Invalid limit: expected a positive number"},
		{"GET", "/v1/kv/?keys&limit=1&from=a/2", "", 200, `["a/2"]`},
		{"GET", "/v1/kv/?keys&limit=5&separator=/&escape-keys", "", 200, `["a%2F","b+%FF"]`},
		{"GET", "/v1/kv/a/?recurse&limit=1&from=b", "", 404, ""},
		{"GET", "/v1/kv/b%20%FF?raw&limit=x", "", 200, "v"},
	})
	for target, want := range map[string][2]string{
		"?keys&separator=/&limit=1": {"1", "b+%FF"},
		"?recurse&limit=1":          {"1", "a%2F2"},
		"?recurse&limit=99999":      {"10000", ""},
		"?recurse":                  {"", ""},
	} {
		h := l.get("/v1/kv/" + target).header
		if got := [2]string{h.Get(headerLimit), h.Get(headerNext)}; got != want {
			t.Errorf("%s: got the headers %q, want %q", target, got, want)
		}
	}
}
