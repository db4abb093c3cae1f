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

// oidcFlags holds the flags that describe the OIDC issuer that a grant trusts.
type oidcFlags struct {
	issuer, audience string
	claims           []string
	caFile, keysFile string
}

func (f *oidcFlags) flags(cmd *cobra.Command) {
	s := cmd.Flags()
	s.StringVar(&f.issuer, "oidc-issuer", "", "trust OIDC tokens from the issuer at this `URL` instead of creating a secret")
	s.StringVar(&f.audience, "audience", "", "audience that OIDC tokens must contain")
	s.StringArrayVar(&f.claims, "claim", nil, "required token claim, as `CLAIM=PATTERN`, where * is a wildcard (repeatable; all claims must match)")
	s.StringVar(&f.caFile, "oidc-ca", "", "`file` containing the CA certificate used to verify the OIDC issuer (default: the members' system roots)")
	s.StringVar(&f.keysFile, "oidc-jwks", "", "`file` containing the issuer's public keys (JWKS), for issuers that the members cannot reach")
}

// read returns the issuer that the flags describe, or nil if --oidc-issuer is not set.
func (f *oidcFlags) read() (*idtoken.Issuer, error) {
	if f.issuer == "" {
		if f.audience != "" || f.claims != nil || f.caFile != "" || f.keysFile != "" {
			return nil, cmdutil.UsageError(errors.New("--audience, --claim, --oidc-ca and --oidc-jwks require --oidc-issuer"))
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
	return i, i.Check() // checked locally, so that a private key is never sent
}

// describeIssuer returns a description of the tokens that a grant accepts.
func describeIssuer(i *idtoken.Issuer) string {
	text := fmt.Sprintf("OIDC tokens from %q for audience %q", i.URL, i.Audience)
	for _, name := range slices.Sorted(maps.Keys(i.Claims)) {
		text += fmt.Sprintf(", %s", cell(name+"="+i.Claims[name]))
	}
	return text
}
