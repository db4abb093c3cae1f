package consulconf

import (
	"crypto/tls"
	"slices"
	"strings"
	"testing"
)

func TestKeysOfLaterReleasesAreExplained(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ hcl, warning, refusal string }{
		{hcl: `federation_state_anti_entropy_sync_interval = "5s"`, warning: "federation_state_anti_entropy_sync_interval has no effect"},
		{hcl: `token_dirs = "/tokens"`, warning: "token_dirs has no effect"},
		{hcl: `feature_gates { bootstrap = { "a-gate" = true } }`, warning: "feature_gates.bootstrap has no effect"},
		{hcl: `default_intention_policy = "deny"`, warning: "default_intention_policy has no effect"},
		{hcl: `raft_prevote_disabled = true`, warning: "raft_prevote_disabled has no effect"},
		{hcl: `ae_interval = "1m"`, warning: "ae_interval has no effect"},
		{hcl: `consul { raft { election_timeout = "1s" } }`, warning: "internal to Consul"},
		{hcl: `tls { defaults { tls_ecdh_curves = "X25519" } }`, warning: "tls_ecdh_curves has no effect on RPC"},
		{hcl: `tls { https { tls_ecdh_curves = "X448" } }`, refusal: "unknown curve"},
		{hcl: `tls { https { use_auto_cert = true } }`, refusal: "only in tls.grpc"},
		{hcl: `service { name = "a" ai { role = "ai-agent" } }`, refusal: "ai is refused"},
	} {
		r, err := parse(t, []string{"-hcl", c.hcl}, minimal)
		switch {
		case c.refusal != "":
			if err == nil || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("%s: the error is %v, want %q", c.hcl, err, c.refusal)
			}
		case err != nil:
			t.Errorf("%s: %v", c.hcl, err)
		case !strings.Contains(strings.Join(r.Warnings, "\n"), c.warning):
			t.Errorf("%s: the warnings are %q, want %q", c.hcl, r.Warnings, c.warning)
		}
	}
}

func TestCurvesOfInterfaceOverrideDefaults(t *testing.T) {
	t.Parallel()
	const hcl = `tls {
		defaults { ca_file = "ca.pem" tls_ecdh_curves = "X25519MLKEM768, P-384" }
		https { tls_ecdh_curves = "P-521" }
	}`
	r, err := parse(t, []string{"-hcl", hcl}, minimal)
	if err != nil {
		t.Fatal(err)
	}

	if got := r.Config.Consul.RPCFiles.Curves; !slices.Equal(got, []tls.CurveID{tls.X25519MLKEM768, tls.CurveP384}) {
		t.Errorf("RPC has the curves %v, want the defaults", got)
	}
	if got := r.Config.Consul.HTTPSFiles.Curves; !slices.Equal(got, []tls.CurveID{tls.CurveP521}) {
		t.Errorf("HTTPS has the curves %v, want P-521", got)
	}
}
