package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

func TestKeysCannotMoveToVaultStoredInCluster(t *testing.T) {
	longKeysTest(t)
	vault := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"storage_type": "etcd"}`) }))
	t.Cleanup(vault.Close)
	l, move := newLoaded(withClients(t, clustertest.Start(t, clustertest.Server, 1))), []string{"seal", "rotate", "--to", "transit:" + vault.URL + "/transit/k"}
	for batch := range 11 { // more than one page of the search
		var puts []any
		for i := range 100 {
			puts = append(puts, map[string]any{"request_put": map[string][]byte{"key": fmt.Append(nil, "/a/", batch, "/", i)}})
		}
		check(t, l.post(0, "/v3/kv/txn", map[string]any{"success": puts}, new(any)))
	}
	l.Admin.Refused(move, "no valid ciphertext") // the search has found nothing
	l.Must("ctl", "put", "/teams/x/secrets/core/keyring", "x")
	l.Admin.Refused(move, "depends on this cluster")
}
