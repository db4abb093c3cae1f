//go:build unix

package consulcmd

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func TestACLUpdateKeepsConcurrentChange(t *testing.T) {
	t.Parallel()
	const root, token = "7c1f0a52-3b6e-4d0c-9d55-0a6d1f3c2b11", "abcdef01-0000-4000-8000-000000000001"
	const asRoot = "|-token=" + root
	server := inprocess.NewConsulHCL(t, "n1", `server = true, bootstrap = true, acl { enabled = true, default_policy = "deny" }`)
	inprocess.Start(server)
	direct := scriptAgent(server.ConsulAddress())
	direct.expect(t, "acl bootstrap|"+tempFile(t, root), 0, "")
	for _, line := range []string{"policy create|-name=p", "role create|-name=r|-policy-name=p", "token create|-policy-name=global-management|-accessor=" + token} {
		direct.expect(t, "acl "+line+asRoot, 0, "")
	}
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(server.ConsulAddress(), "http://")})
	for _, c := range []struct{ kind, object, slow, fast, want string }{
		{"token", "-accessor-id=" + token, "-description=slow", "-policy-name=p", `slow\n(.*\n)+Policies:\n.* - p\n\n$`},
		{"role", "-name=r", "-description=slow", "-no-merge", `slow\n\n$`},
		{"policy", "-name=p", "-rules=-", "-description=fast", `fast\n.*\nRules:\nacl = "deny"`},
	} {
		update := "acl " + c.kind + " update|" + c.object + asRoot + "|"
		interfere := sync.OnceFunc(func() { direct.expect(t, update+c.fast, 0, "") })
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPut {
				interfere()
			}
			forward.ServeHTTP(w, r)
		}))
		var out strings.Builder
		if code := scriptAgent(proxy.URL).run(update+c.slow, strings.NewReader(`acl = "deny"`), &out); code != 0 {
			t.Errorf("%s: exit code %d: %s", c.kind, code, &out)
		}
		proxy.Close()
		direct.expect(t, "acl "+c.kind+" read|"+c.object+asRoot, 0, c.want)
	}
}
