package consulconf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestIdentity(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	testkit.Check(t, os.WriteFile(filepath.Join(dir, "cert.pem"), testca.New(t, "CA").Issue("web1").CertPEM(), 0o600))
	with := func(args ...string) (*Result, error) {
		o := options()
		o.ReadFile = os.ReadFile
		return Parse(append([]string{"-identity", dir, "-data-dir", dir, "-bind", "192.0.2.1"}, args...), o)
	}
	for flag, want := range map[string]string{
		"-server": "for client agents", "-dev": "for client agents", "-node=web2": `for the node "web1"`,
		"-identity=" + t.TempDir(): "identity directory", "-client=0.0.0.0": "unencrypted", `-hcl=acl { down_policy = "allow" }`: "during an outage",
	} {
		if _, err := with(flag); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", flag, err, want)
		}
	}
	for flag, want := range map[string][2]bool{"-node=web1": {}, "-datacenter=dc1": {true, false}, `-hcl=domain = "consul"`: {false, true}} {
		r, err := with("-insecure-allow-plaintext", flag)
		testkit.Check(t, err)
		if got := [2]bool{r.Config.Consul.DatacenterSet, r.Config.Consul.DomainSet}; got != want {
			t.Errorf("%s: DatacenterSet and DomainSet are %v, want %v", flag, got, want)
		}
	}
	r, err := with("-insecure-allow-plaintext", "-retry-join=192.0.2.2", "-encrypt=AAAAAAAAAAAAAAAAAAAAAA==", `-hcl=tls { internal_rpc { ca_file = "members.pem" } }`)
	if err != nil {
		t.Fatal(err)
	}
	if c := r.Config.Consul; r.Config.Name != "web1" || !c.GossipSealed || c.GossipKey != "" || len(c.Retry) > 0 || c.RPCFiles.Given() {
		t.Errorf("-identity does not replace the manual settings: %+v", c)
	}
	if !strings.Contains(strings.Join(r.Warnings, "\n"), "no effect with -identity") {
		t.Errorf("warnings: %q", r.Warnings)
	}
}
