package keys

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const pod = "k8s\x00\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x0d\x0a\x0b\x0a\x03web\x1a\x04prod"

func TestLooksSecret(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"/registry/secrets/a/b", "db/PASSWORD", "app/api-key", "tls.key", "db_pass", "vault/token"} {
		if !looksSecret(key, "x") {
			t.Errorf("the key %q is not masked", key)
		}
	}
	for value, want := range map[string]bool{
		`{"dbPassword": "x"}`: true, "client_secret = x": true, "postgres://u:p@db/x": true, "<password>x</password>": true,
		"-----BEGIN EC PRIVATE KEY-----": true, "eyJhbGciOiJub25lIn0.eyJhIjoxfQ.": true, `{"kind": "Secret"}`: true,
		`{"a": "{\"token\":\"x\"}"}`: true, "k8s\x00\x0a\x0c\x0a\x02v1\x12\x06Secret": true,
		`{"automountServiceAccountToken": true}`: false, `{"secretName": "tls"}`: false, "https://example.com:8443/a@b": false, pod: false,
	} {
		if got := looksSecret("config/monkey", value); got != want {
			t.Errorf("looksSecret(%q) = %v", value, got)
		}
	}
}

func TestObjectOf(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]object{
		pod:                        {Encoding: "protobuf", APIVersion: "v1", Kind: "Pod", Namespace: "prod", Name: "web"},
		"k8s:enc:aescbc:v1:key1:x": {Kind: "widgets", Namespace: "a", Name: "b", Provider: "aescbc v1, key1", FromKey: true},
		cborMagic + "JapiVersion":  {Encoding: "CBOR", Kind: "widgets", Namespace: "a", Name: "b", FromKey: true},
	} {
		if got := objectOf("/registry/example.com/widgets/a/b", value); got == nil || *got != want {
			t.Errorf("objectOf(%q) = %+v", value, got)
		}
	}
}

func TestNameable(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"": true, "a/": true, "a/.lock": true, "-a": true,
		"/": false, "/a": false, "a//b": false, "a//": false, "a/../b": false, ".": false, "a\x00b": false,
	} {
		if got := (place{consulKeyspace(), name}).Nameable(); got != want {
			t.Errorf("Consul key %q: got %v", name, got)
		}
		if got := (place{etcdKeyspace(), name}).Nameable(); got == (name == "a\x00b") {
			t.Errorf("etcd key %q: got %v", name, got)
		}
	}
}

func TestSnapshotComparesOnlyWhatBothCover(t *testing.T) {
	t.Parallel()
	before := &snapshot{modified: map[string]int64{"a": 1, "b": 2, "d": 3}}
	now := &snapshot{modified: map[string]int64{"b": 2, "c": 4}, until: "d"}
	got := before.compare(now, []entry{{Key: "b", Modified: 2}, {Key: "c", Modified: 4}})
	if want := []change{{entry{Key: "a"}, true}, {entry{Key: "c", Modified: 4}, false}}; !slices.Equal(got, want) {
		t.Errorf("got %+v", got)
	}
}

func TestDiffIsBounded(t *testing.T) {
	t.Parallel()
	if d := compareValues("a\nb\nc\n", "a\nc\nd\n"); d.Added != 1 || d.Removed != 1 || d.Lines[1] != (line{"removed", 2, 0, "b"}) {
		t.Errorf("got %+v", d)
	}
	if d := compareValues(strings.Repeat("a\n", 5000), strings.Repeat("b\n", 5000)); !d.Coarse || !d.Truncated || len(d.Lines) != diffLines {
		t.Errorf("got %d lines", len(d.Lines))
	}
}

func FuzzValue(f *testing.F) {
	for _, seed := range []string{
		"", pod, pod[:20], "k8s:enc:", cborMagic + "apiVersion", `{"apiVersion":"v1","kind":"Pod"}`, "a: [1, 2]\n",
		"\na\r\n", "a\r\nb\n", "a\r", "\xff\x00", strings.Repeat("[", 100) + strings.Repeat("]", 100), "İİİİİİİİİİİİİİİİİİİİİİİİİİİİİİa",
	} {
		f.Add(seed, "a: 1\n")
	}
	f.Fuzz(func(t *testing.T, value, other string) {
		fuzztest.Limit(t, len(value)+len(other))
		if got, err := draftOf(value).value(); err != nil || got != value {
			t.Errorf("a form changes %q to %q: %v", value, got, err)
		}
		draft{value, encodingBase64}.value()
		p := previewOf(entry{Key: other, Value: value})
		p.focus(value, "a")
		d := documentOf(value)
		for _, format := range d.formats {
			d.render(format, 100)
		}
		if diff := compareValues(other, value); !diff.Equal && !diff.Truncated && diff.Added+diff.Removed == 0 {
			t.Errorf("no difference between %q and %q", other, value)
		}
		unescape(value)
	})
}

func TestConversionKeepsValues(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ value, format, want string }{
		{"z: NO\non: 123456789012345678901234567890\na: [1.10, '1', ~, True, 2024-01-02, <]", asJSON,
			`{ "z": "NO", "on": 123456789012345678901234567890, "a": [ 1.10, "1", null, true, "2024-01-02", "<" ] }`},
		{`{"z":"NO","on":123456789012345678901234567890,"a":[1.10,"1",null,"null",true,"12:30",1e3,{}]}`, asYAML,
			`z: "NO" "on": 123456789012345678901234567890 a: - 1.10 - "1" - null - "null" - true - "12:30" - !!float 1e3 - {}`},
		{"mode: 0755", asJSON, ""}, {"a: .inf", asJSON, ""}, {"a: !Ref b", asJSON, ""}, {"<<: {a: 1}", asJSON, ""},
		{`{"a":tru}`, asJSON, ""}, {`[1,]`, asJSON, ""}, {"a: 0x1FFFFFFFFFFFFFFFFFF", asJSON, ""}, {"a: +1e999", asJSON, ""},
		{`{"a":"a\u2028b"}`, asYAML, `a: "a\Lb"`},
		{"a: ! 12", asJSON, ""}, {"a: [! true]", asJSON, ""}, {"a: !", asJSON, ""}, {"a: Stop! Go", asJSON, `{ "a": "Stop! Go" }`},
		{"a: {{ b }}", asJSON, ""}, {`["\ud800"]`, asYAML, ""},
		{pod, asFields, `typeMeta: apiVersion: "v1" kind: "Pod" raw: metadata: name: "web" namespace: "prod"`},
		{"k8s\x00\x12\x11\x0a\x08\x5a\x06\x0a\x01a\x12\x01b\x12\x05\x0a\x03web", asFields, `raw: metadata: labels: key: "a" value: "b" 2: 1: "web"`},
	} {
		var got string
		if d := documentOf(c.value); d.choose(c.format) == c.format {
			got, _ = d.render(c.format, firstShown)
		}
		if got = strings.Join(strings.Fields(got), " "); got != c.want {
			t.Errorf("%q as %s = %s, want %s", c.value, c.format, got, c.want)
		}
	}
}

func TestTruncatedValueIsCopiedWhole(t *testing.T) {
	t.Parallel()
	if v := viewOf(place{}, entry{Value: "abcdef"}, 0, "", 3, false); !v.Truncated || v.Copy != "abcdef" {
		t.Errorf("shows %q and copies %q", v.Text, v.Copy)
	}
}
