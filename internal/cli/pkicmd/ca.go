package pkicmd

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// NewCA returns the command `holdfast ca`.
func NewCA() *cobra.Command {
	cmd := &cobra.Command{
		Use: "ca", Short: "Manage certificate authorities (CAs), CRLs and ACME",
		Long: `Manage the cluster's certificate authorities (CAs). CA keys are encrypted at
rest and never leave the cluster unencrypted. Every certificate is recorded in
the replicated log before it is issued. Revoking a certificate immediately
closes the connections that use the certificate on every member.

The cluster's built-in issuers are also CAs. For example,
"holdfast cert issue client --name alice" issues a certificate for a client of
the store, and the "admin" CA issues certificates for administrators.`,
		Example: `  # Create a root CA, or import a CA of openssl ca or easy-rsa.
  holdfast ca create web --mode self-signed
  holdfast ca import web /root/ca

  # Issue, list and revoke certificates.
  holdfast cert issue web --profile server --name db --host db.example.com
  holdfast cert list web
  holdfast cert revoke web --cert cert.pem --reason keyCompromise

  # Let Caddy, certbot and other ACME clients request certificates.
  holdfast ca acme web --on`,
	}
	cmd.AddCommand(newCAInit(), newCAAccept(), newCAConfirm(), newCAList(), newCAShow(), newCASign(), newCACRL(), newCALog(), newCAPolicy(), newCAEnd(), newCAACME(), newCAEST(), newCAGrant(), newCAGrants(), newCADelta(), newCARevokeGrant())
	cmd.AddCommand(newCAImport(), newCAExport(), newCAPKCS12())
	cmdutil.Suggest(cmd, "delete remove rm stop", "ca disable")
	cmdutil.Suggest(cmd, "enable resume", "ca disable CA --undo")
	cmdutil.Suggest(cmd, "rotate", "rotate ca")
	cmdutil.Suggest(cmd, "new add init", "ca create")
	cmdutil.Suggest(cmd, "revoke", "cert revoke", "ca revoke-grant")
	cmdutil.Suggest(cmd, "get info status describe", "ca show")
	return cmd
}

// authorityTarget holds the connection flags and the output format of a command.
type authorityTarget struct {
	cmdutil.Target
	output string
}

// flags defines the connection flags and --output. outputs is passed to cmdutil.AddOutputFlag.
func (t *authorityTarget) flags(cmd *cobra.Command, outputs ...string) {
	t.Target.AddFlags(cmd)
	cmdutil.AddOutputFlag(cmd, &t.output, outputs...)
	// With "--cert FILE --key FILE", a command that has its own --key would misread the second
	// file.
	cmd.PreRunE = func(*cobra.Command, []string) error { return t.CheckKeyPair() }
}

// readCertificates reads the certificates in file. flag is used in error messages.
func readCertificates(flag, file string) ([]*x509.Certificate, error) {
	data, err := userfile.ReadFile(file, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	certificates, err := certs.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", flag, file, err)
	}
	return certificates, nil
}

func caInitHelp() string {
	return `Create a certificate authority (CA). The CA's private key is generated in the
cluster, is encrypted at rest, and never leaves the cluster unencrypted. --mode
selects the type of CA:

  internal      an intermediate CA under the cluster's services root, which is
                created together with the first internal CA
  self-signed   a standalone root CA
  external      an intermediate CA under your own CA; the command prints a
                certificate signing request (CSR), and "holdfast ca accept"
                installs the signed certificate

The policy determines which certificates the CA may issue. The policy is read
from a YAML or JSON file. Unknown keys are rejected. Flags take precedence over
values in the file. The default policy extends OpenSSL's policy_anything with
minimum requirements:

` + indent(policyExample) + `
Each subject field has one of three rules: match (must equal the CA's own
value), supplied (required) or optional. As with "openssl ca", fields without a
rule are omitted from certificates, and a note is printed. Name patterns have
the forms dns:db.example.com, dns:*.example.com (one label), dns:**.example.com
(any number of labels), ip:10.0.0.0/8, email:*@example.com and
uri:spiffe://example.com/**. RSA keys shorter than 2048 bits and SHA-1 or MD5
signatures are rejected regardless of the policy.

The file can define custom profiles. Specify key usages by OpenSSL name or OID:

  own-profiles:
    vpn:
      key-usages: [digitalSignature]
      extended-usages: [clientAuth, 1.3.6.1.5.5.7.3.17]
      life: 7d
      max-life: 30d

--permit and --exclude add name constraints to the CA certificate. Name
constraints are enforced by clients and apply even if the CA key is stolen. Name
constraints cannot be changed after the CA is created. dns:example.com matches
that host and its subdomains, and ip:10.0.0.0/8 matches a network.
email:example.com and uri:example.com match the mailboxes and URIs of one host;
add a leading dot to match the subdomains of that host instead. If --permit is
not set for a name type, all names of that type are permitted. To forbid all IP
addresses, use --exclude ip:0.0.0.0/0,ip:::/0.`
}

func newCAInit() *cobra.Command {
	var t authorityTarget
	var b admintypes.CreateBody
	var p policyFlags
	var life, crlLife, csrOut, pkiURL, rootOut string
	var serveACME bool
	cmd := &cobra.Command{
		Use: "create CA", Short: "Create a certificate authority (CA)", Args: cobra.ExactArgs(1),
		Long: caInitHelp(),
		Example: `  # Create a CA for one domain, whose certificates are valid for 30 days.
  holdfast ca create web --san 'dns:**.example.com' --cert-ttl 30d

  # Create a root CA that is valid for 10 years.
  holdfast ca create vpn --mode self-signed --ttl 3650d

  # Create an intermediate CA below your own root.
  holdfast ca create corp --mode external --csr-out corp.csr`,
		RunE: func(cmd *cobra.Command, args []string) error {
			b.Name = args[0]
			policy, err := p.policy(cmd)
			if err != nil {
				return err
			}
			b.Policy = policy
			if b.Life, err = parseTTL("--ttl", life); err != nil {
				return err
			}
			if b.CRLLife, err = parseTTL("--crl-ttl", crlLife); err != nil {
				return err
			}
			if pkiURL != "" {
				addPKIURLs(&b, pkiURL)
			}
			if csrOut != "" && b.Mode != pkitypes.ModeExternal {
				return cmdutil.UsageError(errors.New("--csr-out requires --mode external"))
			}
			if rootOut != "" && !serveACME || serveACME && b.Mode == pkitypes.ModeExternal {
				return cmdutil.UsageError(errors.New("--root-out requires --acme; for an external CA, run `holdfast ca acme NAME --on` after `holdfast ca accept`"))
			}
			roots, err := createRootsFile(cmd.Context(), &t.Target, rootOut)
			if err != nil {
				return err
			}
			defer roots.Discard()
			if err := b.Names.Check(); err != nil {
				return err
			}
			i, existed, err := ensureCA(cmd.Context(), &t.Target, b, csrOut)
			if err != nil {
				return err
			}
			var served pkitypes.ACMEAnswer
			if serveACME {
				if served, err = initialACME(cmd.Context(), &t.Target, i.Name, existed, roots); err != nil {
					return err
				}
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), i)
			}
			if err := printCreated(cmd, &i, csrOut, existed); err != nil || !serveACME {
				return err
			}
			return printACME(cmd, i.Name, &served, rootOut)
		},
	}
	f := cmd.Flags()
	f.StringVar((*string)(&b.Mode), "mode", string(pkitypes.ModeInternal), "type of CA: internal, self-signed or external")
	f.StringVar(&b.Subject, "subject", "", "subject of the CA, such as /C=DE/ST=Bayern/O=Example/CN=Example CA (default: the name of the CA as the common name)")
	f.StringVar(&b.Key, "key", "p256", "key type of the CA: "+strings.Join(certs.KeyKinds(), ", "))
	f.StringVar(&life, "ttl", "", "lifetime of the CA certificate, such as 3650d (default: 15 years; an internal CA expires with the services root)")
	f.StringArrayVar(&b.CRLURLs, "crl-url", nil, "CRL URL to include in issued certificates (repeatable)")
	f.StringArrayVar(&b.IssuerURLs, "issuer-url", nil, "URL of the CA certificate (DER) to include in issued certificates (repeatable)")
	f.StringArrayVar(&b.OCSPURLs, "ocsp-url", nil, "OCSP responder URL to include in issued certificates (repeatable)")
	f.StringVar(&pkiURL, "pki-url", "", "base URL (http://HOST:PORT) of the members' PKI listener (holdfast server --listen-pki); sets --crl-url, --issuer-url and --ocsp-url")
	f.StringVar(&crlLife, "crl-ttl", "", "validity period of CRLs; a CRL is reissued halfway through this period (default: 7d)")
	f.StringSliceVar(&b.Names.Permitted, "permit", nil, "name constraint that permits only these dns:, ip:, email: or uri: names (repeatable)")
	f.StringSliceVar(&b.Names.Excluded, "exclude", nil, "name constraint that excludes these names (repeatable)")
	f.StringVar(&csrOut, "csr-out", "", "with --mode external, write the CSR to this new file instead of printing it")
	f.BoolVar(&serveACME, "acme", false, "enable ACME, like \"holdfast ca acme NAME --on\"")
	f.StringVar(&rootOut, "root-out", "", rootOutHelp)
	p.flags(cmd)
	t.flags(cmd)
	cmdutil.PrintablePublicFile(cmd, "csr-out")
	cmdutil.PrintablePublicFile(cmd, "root-out")
	return cmd
}

// addPKIURLs adds the CA's CRL, issuer and OCSP URLs on the PKI listener at base.
func addPKIURLs(b *admintypes.CreateBody, base string) {
	base = strings.TrimRight(base, "/")
	b.CRLURLs = append(b.CRLURLs, base+"/crl/"+b.Name+".crl")
	b.IssuerURLs = append(b.IssuerURLs, base+"/ca/"+b.Name+".crt")
	b.OCSPURLs = append(b.OCSPURLs, base+"/ocsp")
}

func indent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString("  " + line)
	}
	return b.String()
}

func printCreated(cmd *cobra.Command, i *pkitypes.Info, csrOut string, existed bool) error {
	w := cmd.OutOrStdout()
	if existed {
		if i.Mode == pkitypes.ModeExternal && csrOut == "" { // a script may store the output
			fmt.Fprint(w, i.CSR)
			w = cmd.ErrOrStderr()
		}
		fmt.Fprintf(w, "CA %s already exists with these settings; nothing was changed\n", i.Name)
		return nil
	}
	if !i.Waiting {
		fmt.Fprintf(w, "created CA %s (%s): %s, valid until %s\n", i.Name, i.Mode, i.Subject, i.NotAfter.UTC().Format("2006-01-02"))
		return nil
	}
	if csrOut == "" {
		fmt.Fprint(w, i.CSR)
	} else {
		fmt.Fprintf(w, "wrote the CSR for %s to %s\n", i.Subject, csrOut)
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "sign the CSR with your CA (CA:TRUE, keyCertSign, cRLSign), then run: holdfast ca accept %s --cert chain.pem\n", i.Name)
	return nil
}

func newCAAccept() *cobra.Command {
	var t authorityTarget
	var file string
	cmd := &cobra.Command{
		Use: "accept CA --cert FILE", Short: "Install the signed certificate of an external CA", Args: cobra.ExactArgs(1),
		Long: `Install the certificate that your own CA issued for the certificate signing
request (CSR) of an external CA. The file must be in PEM format, with the new CA
certificate first, followed by its chain. Only certificates are sent to the
cluster, even if the file contains other data.

The cluster checks the key, CA:TRUE, keyUsage (keyCertSign and cRLSign), path
lengths, signatures, key identifiers, name constraints and validity. This
command can also install a renewed CA certificate with the same key and subject.
Previously issued certificates must verify against the renewed certificate.`,
		Example: "  holdfast ca accept corp --cert chain.pem",
		RunE: func(cmd *cobra.Command, args []string) error {
			if file == "" {
				return cmdutil.UsageError(errors.New("--cert FILE is required"))
			}
			chain, err := readCertificates("--cert", file)
			if err != nil {
				return err
			}
			i, err := api.AcceptCA.At(args[0]).Call(cmd.Context(), &t.Target, admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(chain...))})
			if err != nil {
				return err
			}
			for _, f := range certs.StrictFaults(chain) {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: %s: clients that verify strictly, such as Python 3.13 and later, reject certificates issued under it\n", f)
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), i)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "CA %s is active: %s, issued by %s, valid until %s\n", i.Name, i.Subject, i.Issuer, i.NotAfter.UTC().Format("2006-01-02"))
			if i.CopiesExpire != nil {
				fmt.Fprintf(cmd.OutOrStdout(), "copies of its previous ca.pem are valid only until %s. Replace those that no certificate agent maintains with the output of "+
					"`holdfast ca show %s --output ca`, and run `holdfast ca confirm %[2]s`\n", i.CopiesExpire.UTC().Format("2006-01-02"), i.Name)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "cert", "", "PEM file with the CA certificate, followed by its chain")
	t.flags(cmd)
	return cmd
}

func newCAList() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "list", Short: "List the CAs", Args: cobra.NoArgs,
		Example: "  holdfast ca list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := api.ListCAs.Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), all)
			}
			tw := cmdutil.NewTable(cmd.OutOrStdout())
			tw.Printf("NAME\tMODE\tSUBJECT\tEXPIRES\tREVOKED\n")
			for _, i := range all.Authorities {
				until, revoked := "waiting for certificate", "-"
				switch {
				case i.Ended != nil:
					until = "disabled " + i.Ended.UTC().Format("2006-01-02")
				case !i.Waiting:
					until = i.NotAfter.UTC().Format("2006-01-02")
				}
				if i.CRL != nil {
					revoked = fmt.Sprint(i.CRL.Revoked)
				}
				tw.Printf("%s\t%s\t%s\t%s\t%s\n", i.Name, i.Mode, i.Subject, until, revoked)
			}
			return tw.Flush()
		},
	}
	t.flags(cmd)
	return cmd
}

func newCAShow() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "show CA", Short: "Show a CA or print its certificate", Args: cobra.ExactArgs(1),
		Long: `Show the details of a certificate authority (CA), or print one of its files.
--output selects what to print:

  ca       the certificates that relying parties trust, as in ca.pem
  pem      the CA certificate
  chain    the CA certificate and its chain up to the root
  csr      the certificate signing request (CSR) of an external CA
  renew    the connection settings for certificate renewal (renew.yaml)
  spiffe   the SPIFFE trust bundle

"holdfast ca show root --output public" prints the roots that ACME, EST and
cfssl clients must trust to connect to the public port.`,
		Example: `  holdfast ca show web

  # Write the certificate that clients must trust.
  holdfast ca show web -o ca > ca.pem`,
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := api.ShowCA.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			w := cmd.OutOrStdout()
			switch t.output {
			case "json":
				return cmdutil.PrintJSON(w, i)
			case "ca":
				if i.CA == "" {
					return fmt.Errorf("%s has no certificate yet, or the responding member runs an earlier release", i.Name)
				}
				fmt.Fprint(w, i.CA)
				return nil
			case "public":
				if i.Name != "root" || i.Public == "" {
					return errors.New("--output public applies only to the cluster's root and requires a member that runs this release; use: holdfast ca show root --output public")
				}
				fmt.Fprint(w, i.Public)
				return nil
			case "spiffe":
				bundle, err := api.SPIFFEBundle.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
				if err != nil {
					return err
				}
				return cmdutil.PrintJSON(w, bundle)
			case "renew":
				if i.Renew == nil {
					return fmt.Errorf("%s does not allow certificate renewal, or the responding member has no public port", i.Name)
				}
				text, err := i.Renew.Text()
				if err != nil {
					return err
				}
				_, err = w.Write(text)
				return err
			case "csr":
				if i.CSR == "" {
					return fmt.Errorf("%s has no CSR because its mode is %s", i.Name, i.Mode)
				}
				fmt.Fprint(w, i.CSR)
				return nil
			case "pem", "chain":
				if i.Waiting {
					return fmt.Errorf("%s has no certificate yet: sign its CSR (--output csr), then run holdfast ca accept", i.Name)
				}
				if t.output == "pem" {
					certificates, err := certs.ParseCertificates([]byte(i.Chain))
					if err != nil {
						return fmt.Errorf("invalid response from the server: %w", err)
					}
					_, err = w.Write(certs.EncodeCertificates(certificates[0]))
					return err
				}
				fmt.Fprint(w, i.Chain)
				return nil
			}
			return printAuthority(w, &i)
		},
	}
	t.flags(cmd, "text", "json", "ca", "pem", "chain", "csr", "renew", "spiffe", "public")
	return cmd
}

func printAuthority(w io.Writer, i *pkitypes.Info) error {
	tw := cmdutil.NewTable(w)
	line := tw.Field
	line("name", "%s (%s)", i.Name, i.Mode)
	line("subject", "%s", i.Subject)
	if i.Waiting {
		line("certificate", "none yet: sign the CSR, then run holdfast ca accept %s", i.Name)
	} else {
		line("issuer", "%s", i.Issuer)
		line("serial", "%s", i.Serial)
		line("valid", "%s until %s UTC", i.NotBefore.UTC().Format(time.DateTime), i.NotAfter.UTC().Format(time.DateTime))
	}
	if m := i.Importing; m != nil {
		line("import", "incomplete, %d of %d records; if it was interrupted, run holdfast ca import again", m.Done, m.Records)
	}
	printConstraints(line, i.Names)
	if i.CRL != nil {
		line("CRL", "number %d, %d revoked, until %s UTC", i.CRL.Number, i.CRL.Revoked, i.CRL.NextUpdate.UTC().Format(time.DateTime))
	}
	for _, u := range i.CRLURLs {
		line("CRL URL", "%s", u)
	}
	if d := i.Delta; d != nil {
		line("delta CRL", "number %d, %d revoked since number %d, until %s UTC", d.Number, d.Revoked, d.Base, d.NextUpdate.UTC().Format(time.DateTime))
	}
	for _, u := range i.DeltaURLs {
		line("delta URL", "%s", u)
	}
	for _, u := range i.IssuerURLs {
		line("issuer URL", "%s", u)
	}
	for _, u := range i.OCSPURLs {
		line("OCSP URL", "%s", u)
	}
	if !i.Issues {
		what := "nothing on request; members receive their certificates when they join"
		switch {
		case i.Ended != nil:
			what = fmt.Sprintf("only CRLs; disabled at %s UTC", i.Ended.UTC().Format(time.DateTime))
		case i.Mode == pkitypes.ModeRoot:
			what = "only CA certificates"
		}
		line("issues", "%s", what)
		return tw.Flush()
	}
	p := &i.Policy
	line("profiles", "%s", strings.Join(p.Profiles, ", "))
	for _, name := range p.Profiles {
		if own, ok := p.OwnProfiles[name]; ok {
			line("custom profile", "%s: %s; lifetime %s, at most %s", name, strings.Join(slices.Concat(own.KeyUsages, own.ExtendedUsages), ", "), p.For(name).Life, p.For(name).MaxLife)
		}
	}
	for _, field := range certs.PolicyFields() {
		if rule, ok := p.Subject[field]; ok {
			line("subject field", "%s: %s", field, rule)
		}
	}
	line("names", "%s", cmp.Or(strings.Join(p.SANs, ", "), "none"))
	line("wildcards", "%t", p.Wildcards)
	line("keys", "%s; RSA of at least %d bits", strings.Join(p.Keys, ", "), p.MinRSABits)
	line("hash", "at least %s", p.MinHash)
	line("lifetime", "%s, at most %s", p.Life, p.MaxLife)
	line("renewals", "%s", p.RenewGraceText())
	return tw.Flush()
}

// printConstraints prints the name constraints of a CA and the name types that are unconstrained.
func printConstraints(line func(key, format string, args ...any), names certs.Constraints) {
	if names.Empty() {
		return
	}
	if len(names.Permitted) > 0 {
		line("permits only", "%s", strings.Join(names.Permitted, ", "))
	}
	if len(names.Excluded) > 0 {
		line("excludes", "%s", strings.Join(names.Excluded, ", "))
	}
	if free := names.UnconstrainedKinds(); free != nil {
		line("unconstrained", "%s", strings.Join(free, ", "))
	}
}

// parseTTL parses a positive duration, which may be given in days. It returns 0 for an empty
// string.
func parseTTL(flag, text string) (certs.Duration, error) {
	var d certs.Duration
	if text == "" {
		return 0, nil
	}
	if err := d.UnmarshalText([]byte(text)); err != nil || d <= 0 {
		return 0, cmdutil.UsageError(fmt.Errorf("%s %q: expected a duration such as 90d or 36h", flag, text))
	}
	return d, nil
}
