//go:build kubernetes

package apiserver

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// kmsPlane is a control plane in which `holdfast server` stores the objects and holds the KMS keys.
type kmsPlane struct{ *cluster }

func newKMSPlane(t *testing.T) *kmsPlane {
	p := &kmsPlane{newPlane(t, clustertest.Server)}
	p.Start()
	for line := range strings.Lines(documented(t, "containers.md", "rights of an API server")) {
		line, _, _ = strings.Cut(line, "#")
		p.Must(strings.Fields(line)[1:]...)
	}
	p.storeCA, p.storeCert, p.storeKey = p.Path("kube-apiserver/ca.pem"), p.Path("kube-apiserver/cert.pem"), p.Path("kube-apiserver/key.pem")
	socket := "unix://" + p.Path("kms.sock")
	p.Must("kms", "enroll", "control-plane", "--out", "kms")
	p.store.Spawn("kms", "--listen", socket, "--identity", "kms").AwaitLog("using the current key")
	p.encryptSecrets(`{kms: {apiVersion: v2, name: holdfast, endpoint: "` + socket + `"}}`)
	return p
}

// kmsKey is a row of `holdfast kms keys`.
type kmsKey struct {
	KeyID, State string
	Objects      int
}

func (p *kmsPlane) keys() []kmsKey {
	p.t.Helper()
	var list struct{ Keys []kmsKey }
	check(p.t, json.Unmarshal([]byte(p.Must("kms", "keys", "-o", "json")), &list))
	return list.Keys
}

func (p *kmsPlane) request(method, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(p.t.Context(), method, p.store.URL(apiPort)+path, bytes.NewReader(body))
	check(p.t, err)
	r.Header.Set("Content-Type", "application/json")
	resp, err := p.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s: %s", resp.Status, text)
	}
	return text, err
}

const (
	kmsSecrets     = 20
	kmsSecretsPath = "/api/v1/namespaces/default/secrets"
)

// readable returns an error unless the API server is ready and returns all Secrets.
func (p *kmsPlane) readable(want int) error {
	if _, err := p.request(http.MethodGet, "/readyz", nil); err != nil {
		return err
	}
	text, err := p.request(http.MethodGet, kmsSecretsPath, nil)
	if err != nil {
		return err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name string }
			Data     map[string][]byte
		}
	}
	if check(p.t, json.Unmarshal(text, &list)); len(list.Items) != want {
		return fmt.Errorf("%d of %d Secrets are listed", len(list.Items), want)
	}
	for _, s := range list.Items {
		if string(s.Data["text"]) != "value of "+s.Metadata.Name {
			p.t.Fatalf("the Secret %s contains %q", s.Metadata.Name, s.Data)
		}
	}
	return nil
}

// rewrite replaces a Secret with itself, as `kubectl replace` does.
func (p *kmsPlane) rewrite(i int) error {
	path := fmt.Sprintf("%s/s%d", kmsSecretsPath, i)
	text, err := p.request(http.MethodGet, path, nil)
	if err == nil {
		_, err = p.request(http.MethodPut, path, text)
	}
	return err
}

// TestKMSKeyRetirement disables a previous key too early and repairs that. It then re-encrypts the
// Secrets, disables the key again, and restarts the API server.
func TestKMSKeyRetirement(t *testing.T) {
	p := newKMSPlane(t)
	all := func() error { return p.readable(kmsSecrets) }
	api := p.launchAPI()
	api.Eventually("the API server is ready", func() error { return p.readable(0) })
	for i := range kmsSecrets {
		api.Eventually("a Secret is created", func() error { // the namespace appears after the start
			_, err := p.request(http.MethodPost, kmsSecretsPath, fmt.Appendf(nil, `{"metadata":{"name":"s%d"},"stringData":{"text":"value of s%d"}}`, i, i))
			return err
		})
	}
	p.Must("rotate", "kms")
	old := p.keys()[0]
	if old.Objects != kmsSecrets {
		t.Fatalf("the previous key is %+v, want %d objects", old, kmsSecrets)
	}
	p.store.Refused([]string{"kms", "disable", old.KeyID}, "kubectl replace")

	// The cache of the running API server hides the mistake until the restart.
	p.Must("kms", "disable", old.KeyID, "--force")
	check(t, all())
	stopAPI(t, api)
	api = p.launchAPI()
	remedy := "holdfast kms enable " + old.KeyID
	api.AwaitLog(remedy)
	if _, err := p.request(http.MethodGet, kmsSecretsPath+"/s0", nil); err == nil {
		t.Fatal("the API server reads a Secret with a disabled key")
	}
	p.store.Refused([]string{"status", "--check"}, remedy)
	p.Must(strings.Fields(remedy)[1:]...)
	api.Eventually("the Secrets are readable without another restart", all)

	// The running API server has to detect this rotation.
	p.Must("rotate", "kms")
	api.Eventually("the API server uses the current key", func() error {
		if err := p.rewrite(0); err != nil {
			return err
		}
		if p.keys()[2].Objects == 0 {
			return errors.New("no Secret uses the current key")
		}
		return nil
	})
	for i := range kmsSecrets {
		check(t, p.rewrite(i))
	}
	p.Must("kms", "disable", "1")
	p.Must("kms", "disable", "2")
	stopAPI(t, api)
	api = p.launchAPI()
	api.Eventually("all Secrets are readable after the restart", all)
	if k := p.keys(); k[0].State != "disabled" || k[1].State != "disabled" || k[0].Objects+k[1].Objects != 0 || k[2].Objects != kmsSecrets {
		t.Errorf("the keys are %+v, want two disabled keys and all Secrets under the third", k)
	}
	if out := p.Must("status") + api.Log.String(); strings.Contains(out, "holdfast kms enable") {
		t.Error("the API server still asks for a disabled key")
	}
}
