package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func wantError(t *testing.T, input string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%.60q: %v; want an error with %q", input, err, want)
	}
}

func TestEncodingsGiveTheSameText(t *testing.T) {
	t.Parallel()
	const clean = "name: caf\u00e9 \U0001f511\nnext: 1\n"
	crlf := strings.ReplaceAll(clean, "\n", "\r\n")
	for _, form := range []string{
		clean, crlf, "\ufeff" + crlf, "\ufeff\ufeff" + clean, strings.ReplaceAll(clean, "\n", "\r"), strings.ReplaceAll(clean, "\n", "\r\r\n"),
		wide("\ufeff"+crlf, false), wide("\ufeff"+clean, true),
		strings.Replace(clean, "\n", "\n\ufeff", 1),
	} {
		if got, err := ReadTextFrom(iotest.OneByteReader(strings.NewReader(form)), "input", MaxSecret); err != nil || string(got) != clean {
			t.Errorf("%q: %q, %v", form, got, err)
		}
		if got, err := Read(strings.NewReader(form), "input", MaxSecret); err != nil || string(got) != form {
			t.Errorf("Read changed %q to %q, %v", form, got, err)
		}
	}
	for form, want := range map[string]string{
		"a\n" + wide("b\r\n", false): "line 2: found a zero byte", "\xff\xfea\x00b": "truncated", "\xff\xfe\x00\xd8a\x00": "truncated",
		wide(crlf, false): "UTF-16 without a byte-order mark", wide(clean, true): "UTF-16 without a byte-order mark",
		wide("\ufeff"+clean, false) + "\n": "mixed with another encoding",
	} {
		_, err := Text([]byte(form))
		wantError(t, form, err, want)
		if got := TextOrBinary([]byte(form)); string(got) != form {
			t.Errorf("TextOrBinary changed %q to %q", form, got)
		}
	}
}

func TestTextStreamFollowsTheMark(t *testing.T) {
	t.Parallel()
	const text = "caf\u00e9 \U0001f511\r\n"
	for _, form := range []string{text, "\ufeff" + text, wide("\ufeff"+text, false), wide("\ufeff"+text, true)} {
		if got, err := io.ReadAll(TextStream(iotest.OneByteReader(strings.NewReader(form)))); err != nil || string(got) != text {
			t.Errorf("%q: got %q, %v; want %q", form, got, err, text)
		}
	}
}

type endless struct{ read int64 }

func (e *endless) Read(p []byte) (int, error) { e.read += int64(len(p)); return len(p), nil }

func TestSizeLimit(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "image")
	if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, 2<<30)); err != nil {
		t.Fatal(err)
	}
	_, err := ReadConfig(name)
	wantError(t, name, err, name+" is too large: the limit is 16 MiB")
	var pipe endless
	if _, err := Read(&pipe, "standard input", MaxSecret); !errors.Is(err, ErrTooLarge) || pipe.read != MaxSecret+1 {
		t.Errorf("an endless pipe: %v after %d bytes", err, pipe.read)
	}
	if data, err := Read(bytes.NewReader(make([]byte, MaxSecret)), "input", MaxSecret); err != nil || len(data) != MaxSecret {
		t.Errorf("exactly the limit: %d bytes, %v", len(data), err)
	}
	if _, err := Read(io.MultiReader(strings.NewReader("half"), iotest.ErrReader(io.ErrUnexpectedEOF)), "input", 100); err == nil {
		t.Error("a stream that broke off was taken for whole")
	}
	if _, err := ReadSecret(name + ".missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	_, err = ReadSecret(filepath.Dir(name))
	wantError(t, "a directory", err, "is a directory; specify a file")
}

func TestPath(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("~/empty", 0o700), os.MkdirAll("~/data/log", 0o700), os.WriteFile("~/key", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"~/new": home + "/new", "~/empty": home + "/empty", "~/data": "./~/data", "~/key": "./~/key",
		"./~/new": "./~/new", "a/~/b": "a/~/b", "~no-such-user": "~no-such-user", "": "",
	} {
		got, warning, err := Path(name)
		if got != want || err != nil || (warning != "") != (got == "./"+name) {
			t.Errorf("%q: %q, warning %q, %v; want %q", name, got, warning, err, want)
		}
	}
	_, _, err := Path("~no-such-user/data")
	wantError(t, "an unknown user", err, "specify the full path")
	t.Setenv("HOME", "")
	_, _, err = Path("~/new")
	wantError(t, "no home", err, "specify the full path")
	if got, _, err := Path("~/data"); got != "./~/data" {
		t.Errorf("literal data without a home directory: %q, %v", got, err)
	}
}

func TestUnits(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int64{
		"8GiB": 8 << 30, "8 gib": 8 << 30, "8Gi": 8 << 30, "1.5KiB": 1536, "2GB": 2e9, "8e9": 8e9, "0x10": 16, "1_000": 1000, "-1": -1, "0": 0, "07": 7, "5B": 5,
	} {
		if got, err := ParseSize(text); got != want || err != nil {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"1.5": "whole number of bytes", "0.1KiB": "whole number of bytes", "8G": "use GiB", "8192PiB": "too large", "9223372036854775808": "too large",
		"010": "leading zero", "8,5GB": "such as 8GiB", "": "such as 8GiB", "8XB": "such as 8GiB",
	} {
		_, err := ParseSize(text)
		wantError(t, text, err, want)
	}
	for text, want := range map[string]time.Duration{"1d": 24 * time.Hour, "1.5d": 36 * time.Hour, "1d12h": 36 * time.Hour, "-1d1h": -25 * time.Hour, "0": 0, "90s": 90 * time.Second} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%q: %v, %v; want %v", text, got, err, want)
		}
	}
	for text, want := range map[string]string{"100": "its unit", "1d-1h": "its unit", "1day": "its unit", "106752d": "too long", "106751d24h": "too long"} {
		_, err := ParseDuration(text)
		wantError(t, text, err, want)
	}
	if err := CheckHost("a=https://10.0.0.1:2380,db1.example.com,[::1]:53,https://h/01.2.3.4,007.example.com"); err != nil {
		t.Error(err)
	}
	for _, text := range []string{"010.0.0.1", "10.0.0.001:53", "ok,a=https://u:p@10.00.0.1:2380/x"} {
		wantError(t, text, CheckHost(text), "use 10.0.0.1")
	}
}

func TestDecodeYAML(t *testing.T) {
	t.Parallel()
	got := settings{Name: "kept", Count: 1}
	err := DecodeYAML([]byte("---\nname:\non: yes\ncount: 1e2\nwait: &d 1d\nttl: *d\nlist: [*d, '~']\nlabels: {<<: {a: x, b: x}, b: 010}\nlimits:\n  quota-bytes: 8GiB\n---\n"), &got)
	want := "{kept true 100 24h0m0s 86400 [1d ~] map[a:x b:010] [] {8589934592}}"
	if err != nil || fmt.Sprint(got) != want {
		t.Errorf("%v, %v; want %s", got, err, want)
	}
	bomb := "a0: &a0 [x, x, x, x, x, x, x, x, x]\n"
	for i := range 9 {
		bomb += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i+1, strings.Repeat(fmt.Sprintf("*a%d, ", i), 9))
	}
	for text, want := range map[string]string{
		"name: a\n---\nname: b\n":               "line 3: more than one YAML document",
		"name: a\nname: b\n":                    "line 2: name: the key is specified twice",
		"limits:\n  quota-bytes: 1.5\n":         "line 2: limits.quota-bytes: the size is not a whole number",
		"limits:\n  quota_bytes: 1\n":           "line 2: field limits.quota_bytes is not known: valid keys are quota-bytes",
		"limits.quota-bytes: 1\n":               "line 1: field limits.quota-bytes is not known: valid keys are name, on,",
		"count: 256":                            "line 1: count: expected a whole number between 0 and 255",
		"count: 2.5":                            "count: expected a whole number",
		"count: 010":                            "count: a leading zero",
		"wait: 100":                             "wait: expected a duration",
		"ttl: 1500ms":                           "ttl: expected whole seconds",
		"on: SECRET":                            "on: expected true or false",
		"list: SECRET":                          "list: expected a list",
		"list: [a, ~]":                          "list[1]: ~ and null mean no value",
		"limits: SECRET":                        "limits: expected a mapping of keys to values",
		"{name:SECRET}":                         "name: separate the key and its value with a colon and a space",
		"on: true\nname: *SECRET":               "line 2: an alias has no matching anchor",
		"name: !SECRET a":                       "name: YAML parses a word",
		"limits:\n\tquota-bytes: 1":             "line 2: found character that cannot start any token: indent with spaces",
		"on: true\nname: caf\xe9":               "line 2: invalid UTF-8",
		"\"\\e[2J\": 1":                         `line 1: field "\x1b[2J" is not known`,
		"name: !!int SECRET":                    "line 1: name: YAML parses a word",
		"name: \"SECRET\non: true\n":            "from line 1",
		"name: \"a\"#SECRET":                    "line 1: found a comment without preceding whitespace",
		"list: [a, fd00::]":                     "line 1: list[1]: expected text; put quotes around text that contains a colon",
		"labels:\n  : a":                        "line 2: the key before the colon is missing",
		"name: &k a\nlabels: {a: b, *k : c}":    "labels.a: the key is specified twice",
		"name: &v SECRET\non: *v":               "line 1: on: expected true or false",
		"name:\n  other: SECRET":                "line 2: name: expected text",
		"wait: [SECRET]":                        "line 1: wait: expected a single value",
		"on: <<":                                "on: expected true or false",
		"count: 1.00000000000000000001":         "count: expected a whole number",
		"count: 1e30":                           "count: the number is too large",
		"ttl: -5s":                              "ttl: expected whole seconds",
		"ttl: 010":                              "ttl: a leading zero",
		"other: 1\non: SECRET":                  "line 2: on: expected true or false",
		"on: true\nname: a\x1b":                 "line 2: invalid UTF-8 or a control character",
		strings.Repeat("name: a\n", 100_000):    "name: the key is specified twice",
		"list: &a [*a]":                         "aliases",
		bomb:                                    "the document is too large when its aliases are expanded",
		strings.Repeat("[", 20000):              "the nesting is too large",
		"list: [" + strings.Repeat("a,", 1<<20): "more than 1000000 values",
		strings.Repeat("[", 200) + strings.Repeat("]", 200): "the nesting is too large",
	} {
		err := DecodeYAML([]byte(text), new(settings))
		if wantError(t, text, err, want); err != nil && strings.Contains(err.Error(), "SECRET") {
			t.Errorf("the error quotes a value: %v", err)
		}
	}
	if err := DecodeYAML([]byte("later: 1\nname: a"), &got); !errors.Is(err, ErrUnknownKey) || got.Name != "a" {
		t.Errorf("the keys beside an unknown one: %q, %v", got.Name, err)
	}
}

func TestDecodeJSON(t *testing.T) {
	t.Parallel()
	var got []settings
	unknown, err := DecodeJSON([]byte(wide("\ufeff[{\"Name\": \"a\", \"value\": \"77u/\",\r\n\"more\": 1}, {\"more\": 2}]", false)), &got)
	if err != nil || len(got) != 2 || got[0].Name != "a" || string(got[0].Value) != "\ufeff" || fmt.Sprint(unknown) != "line 2: [0].more" {
		t.Errorf("%v, unknown %v, %v", got, unknown, err)
	}
	for text, want := range map[string]string{
		"{\"name\": \"a\",\n\"NAME\": \"b\"}": "line 2: NAME: the key is specified twice",
		"{\"limits\":\n{\"quota\": 1.5}}":     "line 2: limits.quota: expected a whole number",
		"{\n\"value\": \"not base64\"}":       "line 2: value: expected base64-encoded text",
		"{\"on\": true,\n\n}":                 "line 1: invalid character ','",
		"{\"on\":\n\"SECRET\"}":               "line 2: on: expected true or false",
		`{"count": 256}`:                      "line 1: count: expected a whole number between 0 and 255",
		`{"other": {"a": 1, "a": 2}}`:         "line 1: other.a: the key is specified twice",
		`{"name": "\ud800"}`:                  "line 1: invalid surrogate pair",
		`{"name": "C:\consul"}`:               "each backslash twice",
		`{"name": "C:\users"}`:                "each backslash twice",
		"{\"name\": \"a\n}":                   `invalid character '\n' in string`,
		`{name: "a"}`:                         "straight double quotes",
		`{"name": “a”}`:                       "straight double quotes",
		`{"name": "a" // b`:                   "no comments",
		`{"list": ["a",]}`:                    "trailing commas",
		`{"name": "a" "on": true}`:            "(expecting ',' or '}')",
		"{}\n{}":                              "line 2: unexpected data after the JSON value",
		"{\n\"list\": [":                      "line 2: the JSON is truncated",
		"{\"name\": \"caf\xe9\"}":             "line 1: invalid UTF-8",
		"[]":                                  "line 1: expected a mapping of keys to values",
		" \n":                                 "empty",
		strings.Repeat("[", 1<<20):            "the nesting is too large",
	} {
		_, err := DecodeJSON([]byte(text), new(settings))
		wantError(t, text, err, want)
		if err != nil && strings.Contains(err.Error(), "SECRET") {
			t.Errorf("the error quotes a value: %v", err)
		}
	}
}

func TestCheckJSONReturnsEveryDuplicate(t *testing.T) {
	t.Parallel()
	repeated, err := CheckJSON([]byte(`{"a": "a", "list": [{"a": 1}, {"a": 1,` + "\n" + `"a": "caf` + "\xe9" + `"}],` + "\n" + `"a": {}}`))
	if want := "[line 2: list[1].a line 3: a]"; err != nil || fmt.Sprint(repeated) != want {
		t.Errorf("got %v, %v; want %s", repeated, err, want)
	}
}

func TestRoundedSize(t *testing.T) {
	t.Parallel()
	for n, want := range map[int64]string{
		0: "0 bytes", 1: "1 byte", 999: "999 bytes", 1000: "1.0 kB", 999_999: "1.0 MB", 1_500_000_000: "1.5 GB", 2e15: "2000.0 TB",
	} {
		if got := RoundedSize(n); got != want {
			t.Errorf("RoundedSize(%d) = %q, want %q", n, got, want)
		}
	}
}

func TestErrorNamesANoBreakSpace(t *testing.T) {
	t.Parallel()
	type settings struct {
		Name    string
		Count   int
		Section struct{ Key string }
	}
	for text, want := range map[string]string{
		"name:\u00a0a\n": "line 1 contains a no-break space (U+00A0)",
		"# a\u00a0b\nsection:\n\u00a0\u00a0key: a\n": "line 3 contains a no-break space (U+00A0)",
		"name: a\ncount:\u202f1\n":                   "line 2 contains a no-break space (U+202F)",
		"name: a\u00a0b\ncount: x\n":                 "", // the space is not the cause
	} {
		err := DecodeYAML([]byte(text), new(settings))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Count(err.Error(), "contains a no-break") != min(len(want), 1) {
			t.Errorf("%q: got %v, want an error with %q", text, err, want)
		}
	}

	// The JSON library shows the character, from which commands derive their hint.
	_, err := DecodeJSON([]byte("{\n\u00a0\"Name\": \"a\"}"), new(settings))
	wantError(t, "JSON", err, `line 2: invalid character '\u00a0'`)
}

func TestYAMLKeepsWhatTheLibraryWouldDrop(t *testing.T) {
	t.Parallel()
	var got settings
	err := DecodeYAML([]byte("count: '5'\nlabels: {null: a, b: <<}\nlist: ['jobs:', 'fd00::']\n"), &got)
	if want := "5 map[b:<< null:a] [jobs: fd00::]"; err != nil || fmt.Sprint(got.Count, got.Labels, got.List) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}

func TestForeignYAMLAcceptsCommentsWithoutASpace(t *testing.T) {
	t.Parallel()
	docs, err := ForeignYAML([]byte("# caf\u00e9\r\nname: \"\u00e9#\U0001f511\"#one\r\n\r\nlist: [a]#two\r\n"))
	if err != nil || len(docs) != 1 {
		t.Fatalf("got %d documents, %v; want one", len(docs), err)
	}
	if _, name := Locate(docs[0], "name"); name.Value != "\u00e9#\U0001f511" {
		t.Errorf("the name has changed to %q", name.Value)
	}
	if at, _ := Locate(docs[0], "list"); at.Line != 4 {
		t.Errorf("the list is on line %d, want 4", at.Line)
	}
}

func TestFormatYAMLDoesNotWrap(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("word ", 30) + "end"
	got, err := FormatYAML(map[string][]string{"list": {long}})
	if want := "list:\n  - " + long + "\n"; err != nil || string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestTruncatedYAMLNamesItsLastLine(t *testing.T) {
	for text, want := range map[string]string{"a: [": "line 1: ", "a: [\n": "line 1: ", "a: 1\nb: 'c\n": "line 2: "} {
		if _, err := YAML([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
