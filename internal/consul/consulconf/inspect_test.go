package consulconf

import (
	"encoding/json"
	"io/fs"
	"reflect"
	"strings"
	"testing"
)

// TestInspect: the settings of an agent of any release, with their places.
func TestInspect(t *testing.T) {
	t.Parallel()
	files := map[string]string{
		"a.hcl":  "server = true\ntls {\n  defaults {\n    verify_incoming = true\n  }\n}\nretry_join = [\"a\"]\nacl { enabled = true }\nservice { name = \"x\" }\n",
		"b.json": "{\n \"Server\": false,\n \"retry_join\": [\"b\"],\n \"ports\": {\"http\": -1,\n  \"https\": 8501},\n \"plugin\": 1}",
	}
	o := Options{
		ReadFile: func(name string) ([]byte, error) { return []byte(files[name]), nil },
		ReadDir:  func(string) ([]fs.DirEntry, error) { return nil, fs.ErrNotExist },
	}
	got, err := Inspect(strings.Fields("-config-file a.hcl -config-file=b.json -client 0.0.0.0 -unknown x -dev -encrypt=k"), o)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]Setting{
		"server":                       {Value: false, File: "b.json", Line: 2},
		"tls.defaults.verify_incoming": {Value: true, File: "a.hcl", Line: 4},
		"retry_join":                   {Value: []any{"a", "b"}, File: "b.json", Line: 3},
		"acl.enabled":                  {Value: true, File: "a.hcl", Line: 8},
		"ports.http":                   {Value: json.Number("-1"), File: "b.json", Line: 4},
		"ports.https":                  {Value: json.Number("8501"), File: "b.json", Line: 5},
		"plugin":                       {Value: json.Number("1"), File: "b.json", Line: 6, Unknown: true},
		"client_addr":                  {Value: "0.0.0.0", Arg: 3},
		"dev":                          {Value: true, Arg: 7},
		"encrypt":                      {Value: "k", Arg: 8},
	}
	for key, w := range want {
		if !reflect.DeepEqual(got[key], w) {
			t.Errorf("%s is %+v, expected %+v", key, got[key], w)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d settings, expected %d: %+v", len(got), len(want), got)
	}
}
