package k8sencrypt

import (
	"encoding/base64"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

func named(name string) string {
	return "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers:\n  - aesgcm:\n      keys:\n" +
		"      - name: " + name + "\n        secret: " + base64.StdEncoding.EncodeToString(make([]byte, 32)) + "\n"
}

// TestNames: a name is what kube-apiserver takes it for. How files are read as a whole is held against it in test/compat/k8s.
func TestNames(t *testing.T) {
	for name, want := range map[string]string{"2025-05-08": "2025-05-08", "12:30": "12:30", `"\u0031"`: "1", "yes": "yes", `"k"#comment`: "k", `"a\x7fb"`: "a\x7fb", `"\uFEFFk"`: "\uFEFFk"} {
		c, err := Parse([]byte(named(name)))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got := string(c.file.Resources[0].Providers[0].AESGCM.Keys[0].Name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
		if warned := strings.Contains(strings.Join(c.Warnings(), "\n"), "kube-apiserver would reject"); warned != (name == "yes") {
			t.Errorf("%s: warnings %q", name, c.Warnings())
		}
		// Members of earlier versions read the canonical form with the other reader.
		former := &Config{}
		if err := yaml.Unmarshal(c.Canonical(), &former.file); err != nil || !reflect.DeepEqual(former.file, c.file) {
			t.Errorf("%s: an earlier version reads %+v of its canonical form: %v", name, former.file, err)
		}
	}
	for _, name := range []string{"20250508", "1.5", "true"} {
		if _, err := Parse([]byte(named(name))); err == nil || !strings.Contains(err.Error(), "line 8: resources[0].providers[0].aesgcm.keys[0].name: expected a string; enclose the value in quotes") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAliasesNeedAMeasuredFile(t *testing.T) {
	// Only Kubernetes' parser accepts the list [-].
	file := strings.Replace(named("&k a"), "[secrets]", "[-]", 1) + "      - {name: b, secret: *k}\n"
	if _, err := Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), "line 4: found character") {
		t.Errorf("got %v, want the syntax error of line 4", err)
	}
}

// U+A7CB has no lowercase form in Go 1.26, so earlier releases could store it.
func TestStoredResourceNameIgnoresUnicodeVersion(t *testing.T) {
	file := []byte(strings.Replace(named("k"), "[secrets]", "[secrets\uA7CB]", 1))
	if _, err := Parse(file); err == nil || !strings.Contains(err.Error(), "must be lowercase") {
		t.Errorf("Parse: got %v, want an error that asks for lowercase", err)
	}
	if _, err := ParseStored(file); err != nil {
		t.Errorf("ParseStored: %v", err)
	}
}
