//go:build kubernetes

package apiserver

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
)

// TestUndoBringsBackANamespace deletes a namespace as its controller does. Its objects come back once
// from the history, and once from the backups after a rotation of the KMS key.
func TestUndoBringsBackANamespace(t *testing.T) {
	const namespace = "/api/v1/namespaces/shop"
	p := newKMSPlane(t)
	check(t, os.WriteFile(p.Path("code"), []byte(p.Must("backup", "recovery", "create")), 0o600))
	check(t, os.Mkdir(p.Path("backups"), 0o700))
	p.Must("backup", "schedule", p.Path("backups"), "--log-every", "1s")
	api := p.launchAPI()
	api.Eventually("the API server is ready", func() error { return p.readable(0) })
	send := func(method, path, body string) {
		t.Helper()
		api.Eventually(method+" "+path+" succeeds", func() error {
			_, err := p.request(method, path, []byte(body))
			return err
		})
	}
	revision := func() string {
		var answer struct{ Header struct{ Revision int64 } }
		check(t, json.Unmarshal([]byte(p.Must("ctl", "get", "none", "-w", "json")), &answer))
		return fmt.Sprint(answer.Header.Revision)
	}
	send(http.MethodPost, "/api/v1/namespaces", `{"metadata":{"name":"shop"}}`)
	send(http.MethodPost, namespace+"/secrets", `{"metadata":{"name":"db"},"stringData":{"password":"turquoise"}}`)
	send(http.MethodPost, namespace+"/configmaps", `{"metadata":{"name":"settings"},"data":{"color":"blue"}}`)
	before := revision()

	for _, source := range []string{"history", "backups"} {
		send(http.MethodDelete, namespace, "")
		send(http.MethodDelete, namespace+"/secrets", "")
		send(http.MethodDelete, namespace+"/configmaps", "")
		send(http.MethodPut, namespace+"/finalize", `{"metadata":{"name":"shop"},"spec":{"finalizers":[]}}`)
		if source == "backups" {
			p.Must("rotate", "kms")
			p.Must("ctl", "compact", revision())
			p.store.Retry("backup", "verify", p.Path("backups"), "--code-file", p.Path("code"), "--at", before)
		}
		out := p.Must("undo", "--at", before, "--yes", "--code-file", p.Path("code"),
			"--exact-key", "/registry/namespaces/shop", "--prefix", "/registry/secrets/shop/", "--prefix", "/registry/configmaps/shop/")
		if !strings.Contains(out, "from the "+source) || !strings.Contains(out, "Brought back 3 keys") {
			t.Fatalf("want 3 keys from the %s, got:\n%s", source, out)
		}
		for path, want := range map[string]string{"": "Active", "/secrets": b64("turquoise"), "/configmaps": "blue"} {
			api.Eventually("the API server's cache has the object from the "+source, func() error {
				if text, err := p.request(http.MethodGet, namespace+path+"?resourceVersion=0", nil); !strings.Contains(string(text), want) {
					return fmt.Errorf("got %s (%v), want %q", text, err, want)
				}
				return nil
			})
		}
	}
}
