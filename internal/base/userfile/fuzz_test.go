package userfile

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// settings has a field of every kind that the decoders treat differently.
type settings struct {
	Name   string            `yaml:"name" json:"name"`
	On     bool              `yaml:"on" json:"on"`
	Count  uint8             `yaml:"count" json:"count"`
	Wait   Duration          `yaml:"wait" json:"-"`
	TTL    Seconds           `yaml:"ttl" json:"-"`
	List   []string          `yaml:"list" json:"list"`
	Labels map[string]string `yaml:"labels" json:"labels"`
	Value  []byte            `yaml:"-" json:"value"`
	Limits struct {
		Quota Size `yaml:"quota-bytes" json:"quota"`
	} `yaml:"limits" json:"limits"`
}

// wide returns text in UTF-16, little-endian unless big is set.
func wide(text string, big bool) string {
	var out []byte
	for _, c := range utf16.Encode([]rune(text)) {
		if big {
			c = c<<8 | c>>8
		}
		out = append(out, byte(c), byte(c>>8))
	}
	return string(out)
}

func FuzzInput(f *testing.F) {
	for _, seed := range []string{
		"name: a\r\nwait: 1d12h\r\nttl: 5m\r\nlimits: {quota-bytes: 1.5GiB}\r\nlist: [a, b]\r\n",
		"labels: &l {a: b}\nlimits: {<<: [*l]}\n---\na: &a [*a]\n", "count: 010", "quota_bytes: 1", "name: *x", "name: 'a'#b", "\tname: a",
		`{"name": "a", "Name": "b", "value": "YQ==", "list": [1], "other": {}}`, `{"count": 300}`, `{"a": 1,}`,
		wide("\ufeffname: \U0001f511\r\n", false), wide("name: a", true), "\xff\xfe\x00\xd8", "\ufeffa\rb",
		"8GiB", "0x10", "1e3kB", "-1.5d", "106752d", "010.0.0.1", strings.Repeat("[", 200),
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			if exact, err := Read(bytes.NewReader(data), "input", 1000); (err == nil) != (len(data) <= 1000) || err == nil && !bytes.Equal(exact, data) {
				t.Errorf("Read changed or misjudged %d bytes: %v", len(data), err)
			}
			if text, err := ReadTextFrom(bytes.NewReader(data), "input", MaxConfig); err == nil && (bytes.Contains(text, []byte("\r\n")) || bytes.IndexByte(text, 0) >= 0) {
				t.Errorf("not clean text: %q", text)
			}
			_, _ = io.Copy(io.Discard, TextStream(bytes.NewReader(data)))
			_, _ = CheckJSON(data)
			_, _ = ForeignYAML(data)
			_, jsonErr := DecodeJSON(data, new(settings))
			for _, err := range []error{jsonErr, DecodeYAML(data, new(settings))} {
				if err != nil && (strings.Contains(err.Error(), "cannot unmarshal") || strings.Contains(err.Error(), "cannot construct") || strings.Contains(err.Error(), "userfile.")) && !bytes.Contains(data, []byte("userfile")) && !bytes.Contains(data, []byte("unmarshal")) {
					t.Errorf("an error with a Go type: %v", err)
				}
			}
			if n, err := ParseSize(string(data)); err == nil {
				if back, err := ParseSize(strings.TrimSuffix(ExactSize(n), "ytes")); err != nil || back != n {
					t.Errorf("size %d comes back as %d, %v", n, back, err)
				}
			}
			d, err := ParseDuration(string(data))
			if want, goErr := time.ParseDuration(string(data)); goErr == nil && (err != nil || d != want) {
				t.Errorf("duration %v, %v; Go reads %v", d, err, want)
			}
			_ = CheckHost(string(data))
		})
	})
}
