package pkicmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
)

// oidcFlags describe the issuer that a grant trusts.
type oidcFlags struct {
	issuer, audience string
	claims           []string
	caFile, keysFile string
}

func (f *oidcFlags) flags(cmd *cobra.Command) {
	s := cmd.Flags()
	s.StringVar(&f.issuer, "oidc-issuer", "", "trust OIDC tokens of the issuer with this `URL`, in place of a secret")
	s.StringVar(&f.audience, "audience", "", "the audience that OIDC tokens must name")
	s.StringArrayVar(&f.claims, "claim", nil, "a condition on OIDC tokens, as `CLAIM=PATTERN`; * stands for any text (one for each claim; all must hold)")
	s.StringVar(&f.caFile, "oidc-ca", "", "`file` with the CA of the issuer's server (default: the members' system roots)")
	s.StringVar(&f.keysFile, "oidc-jwks", "", "`file` with the issuer's public keys, if members cannot fetch them")
}

// read returns the issuer; nil without --oidc-issuer.
func (f *oidcFlags) read() (*idtoken.Issuer, error) {
	if f.issuer == "" {
		if f.audience != "" || f.claims != nil || f.caFile != "" || f.keysFile != "" {
			return nil, cmdutil.UsageError(errors.New("--audience, --claim, --oidc-ca and --oidc-jwks need --oidc-issuer"))
		}
		return nil, nil
	}
	i := &idtoken.Issuer{URL: f.issuer, Audience: f.audience, Claims: map[string]string{}}
	for _, text := range f.claims {
		name, pattern, _ := strings.Cut(text, "=")
		if _, twice := i.Claims[name]; twice || name == "" || pattern == "" {
			return nil, cmdutil.UsageError(fmt.Errorf("--claim %q: expected CLAIM=PATTERN, once for each claim", text))
		}
		i.Claims[name] = pattern
	}
	if f.caFile != "" {
		certificates, err := readCertificates("--oidc-ca", f.caFile)
		if err != nil {
			return nil, err
		}
		i.CA = string(certs.EncodeCertificates(certificates...))
	}
	if f.keysFile != "" {
		data, err := userfile.ReadConfig(f.keysFile)
		if err != nil {
			return nil, err
		}
		if i.Keys = strings.TrimSpace(string(data)); i.Keys == "" {
			return nil, fmt.Errorf("--oidc-jwks %s is empty", f.keysFile)
		}
	}
	return i, i.Check() // before a private key could be sent
}

// describeIssuer says which tokens a grant accepts.
func describeIssuer(i *idtoken.Issuer) string {
	text := fmt.Sprintf("OIDC tokens of %q for the audience %q", i.URL, i.Audience)
	for _, name := range slices.Sorted(maps.Keys(i.Claims)) {
		text += fmt.Sprintf(", %s", cell(name+"="+i.Claims[name]))
	}
	return text
}
