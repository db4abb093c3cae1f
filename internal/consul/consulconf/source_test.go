package consulconf

import (
	"fmt"
	"strings"
	"testing"
)

func TestMessagesNameThePlace(t *testing.T) {
	t.Parallel()
	const base = "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n"
	for text, want := range map[string]string{
		"ports {\n http = true\n}":                                         "x.hcl: line 4: ports.http: wrong type: expected a number",
		"advertise_addr = \"010.0.0.1\"":                                   "x.hcl: line 3: advertise_addr \"010.0.0.1\": the address 010.0.0.1 has leading zeros",
		"retry_join = [\"10.0.0.01:8301\"]":                                "x.hcl: line 3: retry_join: the address 10.0.0.01 has leading zeros",
		"ports { http = 0700 }":                                            "x.hcl: line 3: 0700 has a leading zero",
		"node_name = \"a\"\nnode_name = \"b\"":                             "x.hcl: line 4: the key node_name is set twice",
		"log_file = \"f\"\nlog_rotate_bytes = \"0.1KiB\"":                  "line 4: log_rotate_bytes: the size is not a whole number",
		"service { name = \"a\" }\nservice {\n name = \"b\"\n tags = 1\n}": `x.hcl: line 4: service 2 ("b"): `,
		"check { name = \"a\" ttl = \"10\" }":                              `line 3: check 1 ("a"): ttl: expected a duration`,
		"check { name = \"a\" ttl = \"1d\" }":                              `"TTL":"24h0m0s"`,
		"a = " + strings.Repeat("[", 2<<20):                                "x.hcl: line 3: the nesting is too large",
		strings.Repeat("a {", 1<<20):                                       "the nesting is too large",
		strings.Repeat("a ", 1<<20) + "{}":                                 "the nesting is too large",
		"node_name = \"" + strings.Repeat("{", 200) + "\" ]":               "x.hcl: line 3: ",
	} {
		o := options()
		o.ReadFile = func(string) ([]byte, error) {
			return []byte("\ufeff" + strings.ReplaceAll(base+text, "\n", "\r\n")), nil
		}
		r, err := ParseFiles([]string{"x.hcl"}, o)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s %s", r.Warnings, r.Config.Consul.Checks)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%.60q: %s; want %q", text, got, want)
		}
	}
}
