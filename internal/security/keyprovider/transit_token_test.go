package keyprovider

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/providertest"
)

func warns(p Provider, text string) bool { return strings.Contains(fmt.Sprint(Warnings(p)), text) }

func TestVaultTokenWarnings(t *testing.T) {
	t.Parallel()
	v := providertest.StartVault(t)
	p := open(t, v.Location())
	for _, c := range []struct {
		token   map[string]any
		expires bool
	}{
		{map[string]any{"ttl": "1h"}, true},
		{map[string]any{"period": "2h", "explicit_max_ttl": "1h"}, true},
		{map[string]any{"period": "10m"}, false},
		{map[string]any{"ttl": "1h", "renewable": false}, true},
	} {
		c.token["policies"] = []string{"holdfast"}
		v.NewToken(c.token)
		if wrap(t, p); warns(p, "maximum TTL") != c.expires {
			t.Errorf("token %v: warnings %v", c.token, Warnings(p))
		}
	}
}

func TestShorterRenewalWarnsOfMaximumTTL(t *testing.T) {
	t.Parallel()
	var lease atomic.Int64
	mock := &mockVault{version: 1, token: "s.first"}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/renew-self") {
			fmt.Fprintf(w, `{"auth": {"lease_duration": %d}}`, lease.Load())
		} else {
			mock.ServeHTTP(w, r)
		}
	}))
	defer server.Close()
	tokenFile := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(tokenFile, []byte("s.first"), 0o600))
	p := open(t, "transit:"+server.URL+"/t/k?token-file="+tokenFile)
	for _, seconds := range []int64{3600, 3600, 3000, 2000, 3600} {
		lease.Store(seconds)
		serverOf(p).renewAt = time.Time{}
		if wrap(t, p); warns(p, "maximum TTL") != (seconds < 3600) {
			t.Errorf("after a lease of %d seconds: %v", seconds, Warnings(p))
		}
	}
}

func TestIgnoredNamespaceVariable(t *testing.T) {
	t.Setenv("BAO_NAMESPACE", "")
	t.Setenv("VAULT_NAMESPACE", "team/")
	for options, ignored := range map[string]bool{"": true, "?namespace=other": true, "?namespace=team": false} {
		if p := open(t, "transit:http://127.0.0.1/t/k"+options); warns(p, "VAULT_NAMESPACE") != ignored {
			t.Errorf("options %q: warnings %v", options, Warnings(p))
		}
	}
}
