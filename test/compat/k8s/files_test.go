//go:build kubernetes

package k8s

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/server/options/encryptionconfig"
	"k8s.io/apiserver/pkg/storage/value"

	"holdfast.dev/holdfast/internal/store/k8sencrypt"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// written is a file as the documentation has it, with a name for its key and a secret.
func written(name, secret string) string {
	return "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n  - resources:\n      - secrets\n    providers:\n      - aesgcm:\n          keys:\n" +
		"            - name: " + name + "\n              secret: " + secret + "\n      - identity: {}\n"
}

// spellings are files as people write, save and generate them.
func spellings() map[string]string {
	key := secret(32, 7)
	plain := written("key1", key)
	asJSON := file(`"secrets"`, keyed("aesgcm", "key1", 32, 7), identity)
	all := map[string]string{
		"plain": plain, "JSON": asJSON, "JSON with a tab": "\t" + asJSON, "JSON with escapes": strings.Replace(asJSON, "key1", `\u006bey1`, 1),
		"JSON with an escaped slash": strings.Replace(asJSON, "apiserver.config.k8s.io/v1", `apiserver.config.k8s.io\/v1`, 1), "JSON and more": asJSON + "{}",
		"JSON with a byte-order mark": "\ufeff" + asJSON, "JSON with a comment": "# keys\n" + asJSON, "JSON with a comma too many": strings.Replace(asJSON, "}]}]}", "}]},]}", 1),
		"a brace without quotes":   "{kind: EncryptionConfiguration, apiVersion: apiserver.config.k8s.io/v1, resources: [{resources: [secrets], providers: [" + identity + "]}]}",
		"a repeated field in JSON": strings.Replace(asJSON, `"kind"`, `"kind":"x","kind"`, 1), "another case in JSON": strings.Replace(asJSON, `"kind"`, `"Kind"`, 1),
		"byte-order mark": "\ufeff" + plain, "CRLF": strings.ReplaceAll(plain, "\n", "\r\n"), "a document's begin": "---\n" + plain, "a document's end": plain + "...\n",
		"begin after a comment": "# keys\n---\n" + plain, "another document": plain + "---\nkind: Secret\n", "an empty document first": "---\n---\n" + plain, "an empty document last": plain + "---\n",
		"comments": strings.ReplaceAll(plain, "\n", " # why\n"), "tabs": strings.Replace(plain, "      - secrets", "\t- secrets", 1), "no line at the end": strings.TrimSpace(plain),
		"an unknown field": plain + "more: 1\n", "a repeated field": plain + "kind: EncryptionConfiguration\n", "another case": strings.Replace(plain, "kind:", "Kind:", 1),
		"a tag": strings.Replace(plain, "name: key1", "name: !!str 2025", 1), "a folded secret": strings.Replace(plain, "secret: "+key, "secret: >-\n                "+key, 1),
		"a literal secret": strings.Replace(plain, "secret: "+key, "secret: |\n                "+key, 1), "a quoted secret": strings.Replace(plain, key, `"`+key+`"`, 1),
		"an anchor": strings.Replace(strings.Replace(plain, "secret: "+key, "secret: &s "+key, 1), "      - identity: {}", "      - secretbox:\n          keys: [{name: k, secret: *s}]\n      - identity: {}", 1),
		"a merge key": strings.Replace(strings.Replace(plain, "- name: key1", "- &k\n              name: key1", 1), "      - identity: {}",
			"      - secretbox:\n          keys:\n            - <<: *k\n              name: other\n      - identity: {}", 1),
		"identity without braces": strings.Replace(plain, "identity: {}", "identity:", 1), "no secret": strings.Replace(plain, key, "", 1), "metadata": plain + "metadata:\n  name: x\n",
		"legacy": strings.NewReplacer("apiserver.config.k8s.io/v1", "v1", "EncryptionConfiguration", "EncryptionConfig").Replace(plain),
	}
	for _, name := range []string{
		"2025-05-08", "2025-05-08T10:00:00Z", "2025-5-8", "20250508", "1.0", "1e3", "0x10", "0o17", "017", "12:30:45", "yes", "on", "No", "y", "true", "~", "null", "'2025'", `"key\x31"`, "key-ä", "1_000", ".inf", "-", "=", "<<",
	} {
		all["name "+name] = written(name, key)
	}
	return all
}

// TestFiles: what kube-apiserver's reader takes is taken, and says the same. What only Holdfast takes has a warning.
func TestFiles(t *testing.T) {
	for what, text := range spellings() {
		t.Run(what, func(t *testing.T) {
			name := filepath.Join(t.TempDir(), "config.yaml")
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			theirs, theirErr := encryptionconfig.LoadEncryptionConfig(t.Context(), name, false, "test")
			ours, ourErr := k8sencrypt.Parse([]byte(text))
			if ourErr != nil && strings.Contains(ourErr.Error(), secret(32, 7)[:8]) {
				t.Errorf("the error holds the secret: %v", ourErr)
			}
			switch {
			case theirErr == nil && ourErr != nil:
				t.Fatalf("kube-apiserver takes it, Holdfast does not: %v", ourErr)
			case theirErr != nil && ourErr == nil:
				if !strings.Contains(fmt.Sprint(ours.Warnings()), "kube-apiserver would reject") {
					t.Errorf("only Holdfast takes it, without a word: %v", theirErr)
				}
				return
			case theirErr != nil:
				return
			}
			stored, err := k8sencrypt.NewSet(ours, "").Encrypt(rand.Reader, []byte(path), []byte("v"))
			if err != nil {
				t.Fatal(err)
			}
			them := encryptionconfig.StaticTransformers(theirs.Transformers).TransformerForResource(schema.GroupResource{Resource: "secrets"})
			got, _, err := them.TransformFromStorage(t.Context(), stored, value.DefaultContext(path))
			if err != nil || string(got) != "v" {
				t.Errorf("kube-apiserver does not read %.40q: %v", stored, err)
			}
			again, err := k8sencrypt.Parse(ours.Canonical())
			testkit.Check(t, err)
			if got, want := string(again.Canonical()), string(ours.Canonical()); got != want {
				t.Errorf("the canonical form is read as %s, want %s", got, want)
			}
			// The canonical form has only one document.
			want := slices.DeleteFunc(ours.Warnings(), func(w string) bool { return strings.Contains(w, "only the first YAML document") })
			if got := again.Warnings(); !slices.Equal(got, want) {
				t.Errorf("the canonical form has the warnings %q, want %q", got, want)
			}
		})
	}
}
