package pkicmd

import (
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// TestPolicyFile: the policy in the help text is the default. Missing keys in a file have its values; unknown keys are refused.
func TestPolicyFile(t *testing.T) {
	t.Parallel()
	p, err := readPolicy([]byte(policyExample))
	if err != nil || !reflect.DeepEqual(p, certs.DefaultPolicy()) {
		t.Errorf("the help shows %+v, %v\nthe default is %+v", p, err, certs.DefaultPolicy())
	}
	p, err = readPolicy([]byte(`{"subject": {"commonName": "match"}, "sans": [], "max-life": "10d"}`))
	if err != nil {
		t.Fatal(err)
	}
	want := certs.DefaultPolicy()
	want.Subject, want.SANs, want.MaxLife = map[string]certs.Rule{"commonName": certs.RuleMatch}, []string{}, certs.Duration(10*24*3600e9)
	if !reflect.DeepEqual(p, want) {
		t.Errorf("%+v", p)
	}
	if p, err := readPolicy(nil); err != nil || !reflect.DeepEqual(p, certs.DefaultPolicy()) {
		t.Errorf("an empty file: %+v, %v", p, err)
	}
	for _, bad := range []string{"subjects: {}", "life: soon", "keys: rsa\nkeys: p256", "- a", "life: 1d\n---\nlife: 2d", "min-rsa-bits: many"} {
		if p, err := readPolicy([]byte(bad)); err == nil {
			t.Errorf("%q: %+v", bad, p)
		}
	}
}

// TestPolicyFlags: flags override the file, and every flag has an effect.
func TestPolicyFlags(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]func(*certs.Policy){
		"--field countryName=match":      func(p *certs.Policy) { p.Subject["countryName"] = certs.RuleMatch },
		"--san dns:a.b --san ip:1.2.3.4": func(p *certs.Policy) { p.SANs = []string{"dns:a.b", "ip:1.2.3.4"} },
		"--wildcards":                    func(p *certs.Policy) { p.Wildcards = true },
		"--allow-key p256,rsa":           func(p *certs.Policy) { p.Keys = []string{"p256", "rsa"} },
		"--min-rsa-bits 3072":            func(p *certs.Policy) { p.MinRSABits = 3072 },
		"--min-hash sha512":              func(p *certs.Policy) { p.MinHash = "sha512" },
		"--cert-ttl 2d":                  func(p *certs.Policy) { p.Life = certs.Duration(48 * 3600e9) },
		"--max-ttl 2d":                   func(p *certs.Policy) { p.Life, p.MaxLife = certs.Duration(48*3600e9), certs.Duration(48*3600e9) },
		"--profiles client":              func(p *certs.Policy) { p.Profiles = []string{"client"} },
	} {
		var flags policyFlags
		cmd := &cobra.Command{}
		flags.flags(cmd)
		if err := cmd.ParseFlags(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		got, err := flags.policy(cmd)
		p := certs.DefaultPolicy()
		want(&p)
		if err != nil || !reflect.DeepEqual(*got, p) {
			t.Errorf("%s: %+v, %v", args, got, err)
		}
	}
}

// TestEmptyPolicy: an empty file does not take every limit from an authority.
func TestEmptyPolicy(t *testing.T) {
	t.Parallel()
	for text, taken := range map[string]bool{"": false, "\r\n": false, "{}": true} {
		cmd := &cobra.Command{}
		cmd.SetIn(strings.NewReader(text))
		if _, err := new(policyFlags).next(cmd, "-", certs.DefaultPolicy()); (err == nil) != taken {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestImportDryRunWarns checks that a dry run, which is offline, warns about connection flags.
func TestImportDryRunWarns(t *testing.T) {
	t.Parallel()
	const warning = "warning: --endpoints has no effect with --dry-run\n"
	for flag, want := range map[string]bool{"--dry-run": true, "--dry-run=false": false} {
		var stderr strings.Builder
		root := cmdutil.NewRoot(NewCA())
		root.SetErr(&stderr)
		// The directory contains no CA, so the command fails before it connects.
		root.SetArgs([]string{"ca", "import", "web", t.TempDir(), flag, "--endpoints", "https://127.0.0.1:1"})
		if err := root.ExecuteContext(t.Context()); err == nil || strings.Contains(stderr.String(), warning) != want {
			t.Errorf("%s: error %v, stderr %q", flag, err, stderr.String())
		}
	}
}
