package pkicmd

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
	"holdfast.dev/holdfast/internal/security/certs"
)

// TestAgentExample: the configuration that the help shows is one, and says what the help says.
func TestAgentExample(t *testing.T) {
	t.Parallel()
	c, err := certagent.ReadConfig([]byte(strings.ReplaceAll(agentExample, "group: haproxy", "group: root")))
	if err != nil {
		t.Fatal(err)
	}
	one := c.Certificates[0]
	if one.Copy.Combined != "/etc/haproxy/site.pem" || one.Mode != "0640" || one.RenewBefore != certs.Duration(30*24*time.Hour) || !slices.Equal(one.Reload, []string{"systemctl", "reload", "nginx", "haproxy"}) {
		t.Errorf("%+v", one)
	}
}

// TestAgentFlags: one certificate needs no file, and what a shell would have to read is refused.
func TestAgentFlags(t *testing.T) {
	t.Parallel()
	cmd := newCertAgent()
	good := agentFlags{copies: []string{"cert=/a=b", "combined=/c"}, reload: "nginx  -s reload", renewBefore: "3d"}
	c, err := good.config(cmd, []string{"dir"})
	if err != nil {
		t.Fatal(err)
	}
	if one := c.Certificates[0]; one.Dir != "dir" || one.Copy.Cert != "/a=b" || one.Copy.Combined != "/c" || !slices.Equal(one.Reload, []string{"nginx", "-s", "reload"}) || one.RenewBefore != certs.Duration(72*time.Hour) {
		t.Errorf("%+v", one)
	}
	for want, f := range map[string]agentFlags{
		"--reload-shell": {reload: "kill $(cat pid)"}, "KIND=FILE": {copies: []string{"site.pem"}}, "at most once": {copies: []string{"key=a", "key=b"}},
		"--renew-before": {renewBefore: "soon"}, "loopback": {metrics: "0.0.0.0:1"},
	} {
		if _, err := f.config(cmd, []string{"dir"}); !errors.Is(err, cmdutil.ErrUsage) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", f, err, want)
		}
	}
	if _, err := (&agentFlags{}).config(cmd, nil); !errors.Is(err, cmdutil.ErrUsage) {
		t.Errorf("without a directory: %v", err)
	}
}
