package clustercmd

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func TestMemberRemoveIgnoresTheProxy(t *testing.T) {
	const variable = "TEST_REMOVE_AT"
	if at := os.Getenv(variable); at != "" { // a process reads its proxy settings only once
		_, err := removeMember(t.Context(), &cmdutil.Target{Endpoints: at}, admintypes.StatusMember{ID: "1"}, false)
		if err == nil || !strings.Contains(err.Error(), "unknown service etcdserverpb.Cluster") {
			t.Fatalf("got %v, want the server's response", err)
		}
		return
	}
	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	defer server.Stop()
	go server.Serve(l)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	// 0.0.0.0 reaches the loopback listener, but is not exempt from proxies.
	cmd.Env = []string{"HOME=" + t.TempDir(), "HTTPS_PROXY=" + proxy.URL, fmt.Sprintf("%s=http://0.0.0.0:%d", variable, l.Addr().(*net.TCPAddr).Port)}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
