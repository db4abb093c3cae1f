package cmdutil

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/api"
)

// TestCommandFollowsItsContext: a CA rotation replaces the context's files while a command runs,
// between two requests or during one. The command continues with the new files of the same context.
func TestCommandFollowsItsContext(t *testing.T) {
	for _, during := range []bool{false, true} {
		t.Run(fmt.Sprintf("during=%t", during), func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("XDG_CONFIG_HOME", dir)
			write := func(name string, data []byte) string {
				path := filepath.Join(dir, "holdfast", name)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Error(err)
				}
				if err := os.WriteFile(path, data, 0o600); err != nil {
					t.Error(err)
				}
				return path
			}
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				io.WriteString(w, "{}")
			}))
			defer server.Close()
			save := func(current, caFile string) {
				write("client.yaml", fmt.Appendf(nil, "current: %s\ncontexts:\n- {name: other}\n- {name: own, endpoints: ['https://%s'], ca-file: %q}\n",
					current, server.Listener.Addr(), caFile))
			}
			rotate := sync.OnceFunc(func() { save("other", filepath.Join(dir, "holdfast", "next.pem")) })
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			server.Config.ConnState = func(net.Conn, http.ConnState) { rotate() } // before the first handshake
			server.StartTLS()
			write("next.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
			save("own", "") // the system's roots, which do not verify the server

			var to Target
			if _, err := to.Client(); err != nil {
				t.Fatal(err)
			}
			if !during {
				rotate()
			}
			if _, err := api.Status.Call(t.Context(), &to, api.None{}); err != nil {
				t.Fatal(err)
			}
		})
	}
}
