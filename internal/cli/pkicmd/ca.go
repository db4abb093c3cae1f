package pkicmd

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/server/adminapi"
)

// NewCA returns the command `holdfast ca`.
func NewCA() *cobra.Command {
	cmd := &cobra.Command{
		Use: "ca", Short: "Manage certificate authorities, their policies, CRLs and ACME",
		Long: `Certificate authorities of the cluster. Their keys are sealed in the cluster and never leave it unencrypted. Every certificate
is recorded in the replicated log before it is issued, and a revocation cuts its connections on every member at once.

The cluster's own issuers are authorities too: "holdfast ca issue client --name alice" issues a certificate for a client of the
store, "admin" one for an administrator. Revoking such a certificate ends its connections.`,
		Example: `  # Create a root CA, or import a CA of openssl ca or easy-rsa.
  holdfast ca init web --mode self-signed
  holdfast ca import web /root/ca

  # Issue, list and revoke certificates.
  holdfast ca issue web --profile server --name db --host db.example.com
  holdfast ca certs web
  holdfast ca revoke web --cert cert.pem --reason keyCompromise

  # Let Caddy, certbot and other ACME clients request certificates.
  holdfast ca acme web --on`,
	}
	cmd.AddCommand(newCAInit(), newCAAccept(), newCAList(), newCAShow(), newCAIssue(), newCASign(), newCARenew(), newCARevoke(), newCACRL(), newCACerts(), newCALog(), newCAPolicy(), newCAEnd(), newCAACME(), newCAEST(), newCAGrant(), newCAGrants(), newCADelta(), newCARevokeGrant())
	cmd.AddCommand(newCAImport(), newCAExport(), newCAPKCS12())
	cmd.AddCommand(cmdutil.Alias(newCAInit(), "ca init", "ca create"), cmdutil.Alias(newCAEnd(), "ca end", "ca disable"))
	cmdutil.Suggest(cmd, "delete remove rm stop", "ca disable")
	cmdutil.Suggest(cmd, "new add", "ca create")
	cmdutil.Suggest(cmd, "get info status describe", "ca show")
	return cmd
}

// authorityTarget is a target with the output format of a command.
type authorityTarget struct {
	cmdutil.Target
	output string
}

// flags defines the connection flags and --output, whose formats are as for cmdutil.AddOutputFlag.
func (t *authorityTarget) flags(cmd *cobra.Command, outputs ...string) {
	t.Target.AddFlags(cmd)
	cmdutil.AddOutputFlag(cmd, &t.output, outputs...)
	// With "--cert FILE --key FILE", a command that has its own --key would misread the second file.
	cmd.PreRunE = func(*cobra.Command, []string) error { return t.CheckKeyPair() }
}

// readCertificates reads the certificates in the file that a flag names.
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
	return `Create an authority. Its key is created and sealed in the cluster and never leaves it unencrypted. The modes:

  internal      an issuing CA under the cluster's services root, which is created with the first internal authority
  self-signed   a root of its own
  external      an issuing CA under your own CA: the command prints a signing request, and "holdfast ca accept" installs the
                certificate that your CA has issued

The policy says which certificates the authority issues. It comes from a file (YAML or JSON, unknown keys are errors) and from
flags, which override the file. The default is openssl's policy_anything with minimum requirements:

` + indent(policyExample) + `
The rule for a field of the subject is match (equal to the authority's own), supplied (required) or optional. As with
"openssl ca", fields without a rule are left out of certificates, and a note says so. The patterns for names are
dns:db.example.com, dns:*.example.com (one label), dns:**.example.com (any labels), ip:10.0.0.0/8, email:*@example.com,
uri:spiffe://example.com/**. RSA keys below 2048 bits and signatures with SHA-1 or MD5 are refused with every policy.

The file can define more profiles, with openssl's words for usages, or OIDs:

  own-profiles:
    vpn: {key-usages: [digitalSignature], extended-usages: [clientAuth, 1.3.6.1.5.5.7.3.17], life: 7d, max-life: 30d}

--permit and --exclude write name constraints into the authority's certificate: clients refuse what is outside, whoever has the
key. They cannot be changed later. dns:example.com is for that host and all below it, ip:10.0.0.0/8 for a network,
email:example.com and uri:example.com for the mailboxes and URIs of one host, with a dot before the name for hosts below it.
A kind without --permit stays unlimited: for no addresses at all, --exclude ip:0.0.0.0/0,ip:::/0`
}

func newCAInit() *cobra.Command {
	var t authorityTarget
	var b admintypes.CreateBody
	var p policyFlags
	var life, crlLife, csrOut, pkiURL, rootOut string
	var serveACME bool
	cmd := &cobra.Command{
		Use: "init NAME", Short: "Create an authority", Args: cobra.ExactArgs(1),
		Long: caInitHelp(),
		Example: `  # Create a CA for one domain, whose certificates are valid for 30 days.
  holdfast ca init web --san 'dns:**.example.com' --cert-ttl 30d

  # Create a root CA that is valid for 10 years.
  holdfast ca init vpn --mode self-signed --ttl 3650d

  # Create an intermediate CA below your own root.
  holdfast ca init corp --mode external --csr-out corp.csr`,
		RunE: func(cmd *cobra.Command, args []string) error {
			b.Name = args[0]
			policy, err := p.policy(cmd)
			if err != nil {
				return err
			}
			b.Policy = policy
			if b.Life, err = parseLife(cmdutil.TypedFlag(cmd.Flags(), "ttl"), life); err != nil {
				return err
			}
			if b.CRLLife, err = parseLife(cmdutil.TypedFlag(cmd.Flags(), "crl-ttl"), crlLife); err != nil {
				return err
			}
			if pkiURL != "" {
				addPKIURLs(&b, pkiURL)
			}
			if csrOut != "" && b.Mode != pkitypes.ModeExternal {
				return cmdutil.UsageError(errors.New("--csr-out is for --mode external"))
			}
			if rootOut != "" && !serveACME || serveACME && b.Mode == pkitypes.ModeExternal {
				return cmdutil.UsageError(errors.New("--root-out needs --acme; for an external CA, run `holdfast ca acme NAME --on` after `holdfast ca accept`"))
			}
			roots, err := cmdutil.CreateFile(rootOut, 0o644)
			if err != nil {
				return err
			}
			defer roots.Discard()
			request, err := cmdutil.CreateFile(csrOut, 0o644)
			if err != nil {
				return err
			}
			defer request.Discard()
			if err := b.Names.Check(); err != nil {
				return err
			}
			var i pkitypes.Info
			if err := cmdutil.Call(cmd.Context(), &t.Target, "ca/authorities", b, &i); err != nil {
				return err
			}
			if err := request.Write([]byte(i.CSR)); err != nil {
				return cmdutil.WithHint(err, "the authority is created; its request: holdfast ca show "+i.Name+" --output csr")
			}
			var served adminapi.ACMEAnswer
			if serveACME {
				if err = cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(i.Name, "/acme"), acme.Settings{On: true}, &served); err == nil {
					err = writeRoots(roots, &served)
				}
				if err != nil {
					return fmt.Errorf("the authority is created, but `holdfast ca acme %s --on` must be repeated: %w", i.Name, err)
				}
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), i)
			}
			if err := printFounded(cmd, &i, csrOut); err != nil || !serveACME {
				return err
			}
			return printACME(cmd, i.Name, &served, rootOut)
		},
	}
	f := cmd.Flags()
	f.StringVar((*string)(&b.Mode), "mode", string(pkitypes.ModeInternal), "internal, self-signed or external")
	f.StringVar(&b.Subject, "subject", "", "its subject, as /C=DE/ST=Bayern/O=Example/CN=Example CA (default: /CN=NAME)")
	f.StringVar(&b.Key, "key", "p256", "its key: "+strings.Join(certs.KeyKinds(), ", "))
	f.StringVar(&life, "ttl", "", "lifetime of its own certificate, such as 3650d (default: 5 years for internal, 10 for self-signed)")
	cmdutil.AddFlagAlias(f, "valid-for", "ttl")
	f.StringArrayVar(&b.CRLURLs, "crl-url", nil, "URL of its revocation list, which is written into certificates (repeatable)")
	f.StringArrayVar(&b.IssuerURLs, "issuer-url", nil, "URL of its own certificate (DER), which is written into certificates (repeatable)")
	f.StringArrayVar(&b.OCSPURLs, "ocsp-url", nil, "URL of its OCSP answers, which is written into certificates (repeatable)")
	f.StringVar(&pkiURL, "pki-url", "", "http://HOST:PORT at which members serve all three (holdfast server --listen-pki): sets --crl-url, --issuer-url and --ocsp-url")
	f.StringVar(&crlLife, "crl-ttl", "", "lifetime of a revocation list; it is renewed after half of that (default: 7d)")
	cmdutil.AddFlagAlias(f, "crl-life", "crl-ttl")
	f.StringSliceVar(&b.Names.Permitted, "permit", nil, "name constraint: only these dns:, ip:, email: or uri: names (repeatable)")
	f.StringSliceVar(&b.Names.Excluded, "exclude", nil, "name constraint: none of these names (repeatable)")
	f.StringVar(&csrOut, "csr-out", "", "external: write the request into this new file instead of printing it")
	f.BoolVar(&serveACME, "acme", false, "serve ACME, as \"holdfast ca acme NAME --on\" does")
	f.StringVar(&rootOut, "root-out", "", rootOutHelp)
	p.flags(cmd)
	t.flags(cmd)
	return cmd
}

// addPKIURLs adds the addresses that a listener for signed objects has for an authority.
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

func printFounded(cmd *cobra.Command, i *pkitypes.Info, csrOut string) error {
	w := cmd.OutOrStdout()
	if !i.Waiting {
		fmt.Fprintf(w, "created the authority %s (%s): %s, until %s\n", i.Name, i.Mode, i.Subject, i.NotAfter.UTC().Format("2006-01-02"))
		return nil
	}
	if csrOut == "" {
		fmt.Fprint(w, i.CSR)
	} else {
		fmt.Fprintf(w, "wrote the request of %s to %s\n", i.Subject, csrOut)
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "have it signed by your CA (CA:TRUE, keyCertSign, cRLSign), then: holdfast ca accept %s --cert chain.pem\n", i.Name)
	return nil
}

func newCAAccept() *cobra.Command {
	var t authorityTarget
	var file string
	cmd := &cobra.Command{
		Use: "accept NAME --cert FILE", Short: "Install the certificate that your CA has issued for an external authority", Args: cobra.ExactArgs(1),
		Long: `Install the certificate that your own CA has issued for an external authority's request. The file is PEM: the authority's
certificate first, then those above it. Only certificates are sent, even if the file contains more. The cluster checks the key,
CA:TRUE, keyUsage (keyCertSign and cRLSign), path lengths, signatures, key identifiers, name constraints and validity. A renewed
certificate for the same key and subject is installed the same way, if certificates that were issued before still verify with it.`,
		Example: "  holdfast ca accept corp --cert chain.pem",
		RunE: func(cmd *cobra.Command, args []string) error {
			if file == "" {
				return cmdutil.UsageError(errors.New("--cert FILE is missing"))
			}
			chain, err := readCertificates("--cert", file)
			if err != nil {
				return err
			}
			var i pkitypes.Info
			if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], "/accept"), admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(chain...))}, &i); err != nil {
				return err
			}
			for _, f := range certs.StrictFaults(chain) {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: %s: clients that verify strictly, as Python from 3.13 on, refuse what is below it\n", f)
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), i)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "the authority %s is in force: %s, issued by %s, until %s\n", i.Name, i.Subject, i.Issuer, i.NotAfter.UTC().Format("2006-01-02"))
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "cert", "", "the chain, PEM, the authority's own certificate first")
	t.flags(cmd)
	return cmd
}

func newCAList() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "list", Short: "List the authorities", Args: cobra.NoArgs,
		Example: "  holdfast ca list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all struct {
				Authorities []pkitypes.Info `json:"authorities"`
			}
			if err := cmdutil.Call(cmd.Context(), &t.Target, "ca/authorities", nil, &all); err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), all)
			}
			tw := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 4, 2, ' ', 0)
			fmt.Fprintln(tw, "NAME\tMODE\tSUBJECT\tUNTIL\tREVOKED")
			for _, i := range all.Authorities {
				until, revoked := "waits for its certificate", "-"
				switch {
				case i.Ended != nil:
					until = "ended " + i.Ended.UTC().Format("2006-01-02")
				case !i.Waiting:
					until = i.NotAfter.UTC().Format("2006-01-02")
				}
				if i.CRL != nil {
					revoked = fmt.Sprint(i.CRL.Revoked)
				}
				fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\n", i.Name, i.Mode, i.Subject, until, revoked)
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
		Use: "show NAME", Short: "Show an authority, or print its certificate", Args: cobra.ExactArgs(1),
		Long: `Show an authority. --output ca prints what relying parties trust, as in the file ca.pem; pem prints its own certificate; chain prints that certificate and
those above it up to the root; csr prints the signing request of an external authority; renew prints the file renew.yaml, which says
where certificates of the authority are renewed, for a host that does not have it; spiffe prints its SPIFFE trust bundle.
"holdfast ca show root --output public" prints the roots that ACME, EST and cfssl clients need for the public port.`,
		Example: `  holdfast ca show web

  # Write the certificate that clients must trust.
  holdfast ca show web -o ca > ca.pem`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var i pkitypes.Info
			if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], ""), nil, &i); err != nil {
				return err
			}
			w := cmd.OutOrStdout()
			switch t.output {
			case "json":
				return cmdutil.PrintJSON(w, i)
			case "ca":
				if i.CA == "" {
					return fmt.Errorf("%s has no certificate yet, or the member that answered runs an earlier release", i.Name)
				}
				fmt.Fprint(w, i.CA)
				return nil
			case "public":
				if i.Name != "root" || i.Public == "" {
					return errors.New("--output public is for the cluster's root, and needs a member of this release: holdfast ca show root --output public")
				}
				fmt.Fprint(w, i.Public)
				return nil
			case "spiffe":
				var bundle json.RawMessage
				if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], "/spiffe"), nil, &bundle); err != nil {
					return err
				}
				return cmdutil.PrintJSON(w, bundle)
			case "renew":
				if i.Renew == nil {
					return fmt.Errorf("%s renews no certificates for their holders, or the member that answered has no public port", i.Name)
				}
				text, err := i.Renew.Text()
				if err != nil {
					return err
				}
				_, err = w.Write(text)
				return err
			case "csr":
				if i.CSR == "" {
					return fmt.Errorf("%s has no signing request: its mode is %s", i.Name, i.Mode)
				}
				fmt.Fprint(w, i.CSR)
				return nil
			case "pem", "chain":
				if i.Waiting {
					return fmt.Errorf("%s has no certificate yet: have its request signed (--output csr), then holdfast ca accept", i.Name)
				}
				if t.output == "pem" {
					certificates, err := certs.ParseCertificates([]byte(i.Chain))
					if err != nil {
						return fmt.Errorf("the server's answer: %w", err)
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
	tw := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	line := func(key, format string, args ...any) { fmt.Fprintf(tw, "%s\t%s\n", key, fmt.Sprintf(format, args...)) }
	line("name", "%s (%s)", i.Name, i.Mode)
	line("subject", "%s", i.Subject)
	if i.Waiting {
		line("certificate", "none yet: have the request signed, then holdfast ca accept %s", i.Name)
	} else {
		line("issuer", "%s", i.Issuer)
		line("serial", "%s", i.Serial)
		line("valid", "%s until %s", i.NotBefore.UTC().Format(time.DateTime), i.NotAfter.UTC().Format(time.DateTime))
	}
	if m := i.Importing; m != nil {
		line("import", "not finished, %d of %d records: if it was interrupted, run holdfast ca import again", m.Done, m.Records)
	}
	printConstraints(line, i.Names)
	if i.CRL != nil {
		line("CRL", "number %d, %d revoked, until %s", i.CRL.Number, i.CRL.Revoked, i.CRL.NextUpdate.UTC().Format(time.DateTime))
	}
	for _, u := range i.CRLURLs {
		line("CRL URL", "%s", u)
	}
	if d := i.Delta; d != nil {
		line("delta CRL", "number %d, %d revoked since number %d, until %s", d.Number, d.Revoked, d.Base, d.NextUpdate.UTC().Format(time.DateTime))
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
		what := "nothing on command: members are certified by joining"
		switch {
		case i.Ended != nil:
			what = fmt.Sprintf("nothing but revocation lists: it ended at %s", i.Ended.UTC().Format(time.DateTime))
		case i.Mode == pkitypes.ModeRoot:
			what = "authorities only"
		}
		line("issues", "%s", what)
		return tw.Flush()
	}
	p := &i.Policy
	line("profiles", "%s", strings.Join(p.Profiles, ", "))
	for _, name := range p.Profiles {
		if own, ok := p.OwnProfiles[name]; ok {
			line("own profile", "%s: %s; for %s, at most %s", name, strings.Join(slices.Concat(own.KeyUsages, own.ExtendedUsages), ", "), p.For(name).Life, p.For(name).MaxLife)
		}
	}
	for _, field := range certs.PolicyFields() {
		if rule, ok := p.Subject[field]; ok {
			line("subject field", "%s: %s", field, rule)
		}
	}
	line("names", "%s", orNone(strings.Join(p.SANs, ", ")))
	line("wildcards", "%t", p.Wildcards)
	line("keys", "%s; RSA of at least %d bits", strings.Join(p.Keys, ", "), p.MinRSABits)
	line("hash", "at least %s", p.MinHash)
	line("life", "%s, at most %s", p.Life, p.MaxLife)
	line("renewals", "%s", p.RenewGraceText())
	return tw.Flush()
}

// printConstraints prints the name constraints of an authority, and what they leave open.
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
	if free := names.Free(); free != nil {
		line("not limited", "%s", strings.Join(free, ", "))
	}
}

func orNone(s string) string {
	if s == "" {
		return "none"
	}
	return s
}

// parseLife reads a duration that may be in days; empty is 0.
func parseLife(flag, text string) (certs.Duration, error) {
	var d certs.Duration
	if text == "" {
		return 0, nil
	}
	if err := d.UnmarshalText([]byte(text)); err != nil || d <= 0 {
		return 0, cmdutil.UsageError(fmt.Errorf("%s %q: such as 90d or 36h", flag, text))
	}
	return d, nil
}
