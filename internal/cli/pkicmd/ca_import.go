package pkicmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/cli/backupcmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/caimport"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// caImport contains the flags of `holdfast ca import`.
type caImport struct {
	authorityTarget
	from                          caimport.Options
	keys                          backupcmd.KeyFlags
	policy                        policyFlags
	urls                          admintypes.CreateBody
	passwordFile, pkiURL, crlLife string
	dryRun, asOfCopy              bool
}

// importReport is the result that `holdfast ca import` prints.
type importReport struct {
	Name         string           `json:"name"`
	Subject      string           `json:"subject"`
	NotAfter     time.Time        `json:"notAfter"`
	Files        []string         `json:"files"`
	Certificates int64            `json:"certificates"`
	Revocations  int64            `json:"revocations"`
	Listed       int64            `json:"listed"` // number of CRL entries
	NextList     int64            `json:"nextList"`
	Policy       certs.Policy     `json:"policy"`
	Known        time.Time        `json:"revocationsKnownUntil,omitzero"`
	Notes        []string         `json:"notes,omitempty"`
	Import       *pkitypes.Import `json:"import,omitempty"` // nil for a dry run
}

func newCAImport() *cobra.Command {
	var c caImport
	cmd := &cobra.Command{
		Use: "import CA [DIR|FILE]", Short: "Import a CA from OpenSSL, easy-rsa, PKCS #12 or an export", Args: cobra.RangeArgs(1, 2),
		Long: `Import an existing CA with its key, issued certificates and revocations. The
source can be an "openssl ca" or easy-rsa directory, PEM files, a PKCS #12 file
or an export. Clients do not need to trust a new root.

Subject rules and lifetimes are read from openssl.cnf, and can be overridden
with flags. CRL numbering continues from the last CRL number. The command prints
a note for each item that it does not import. The source files are not modified.

The CA becomes available once all of its records are in the cluster. If the
import is interrupted, run the command again. If the CA already exists, the
command adds missing certificates and revocations. Existing records are never
removed.`,
		Example: `  # Check an openssl ca or easy-rsa directory offline, and then import it.
  holdfast ca import corp /root/ca --dry-run
  holdfast ca import corp /root/ca

  # Import PEM files, or a PKCS #12 file.
  holdfast ca import corp --cert ca.pem --key ca-key.pem --issued server.pem
  holdfast ca import corp ca.p12

  # Import a file written by "holdfast ca export".
  holdfast ca import corp corp.age --crl newest.crl`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				c.from.From = args[1]
			}
			return c.run(cmd, args[0])
		},
	}
	f := cmd.Flags()
	f.StringVar(&c.from.Config, "config", "", "path to the OpenSSL configuration file (default: detected in the CA directory)")
	f.StringVar(&c.from.Section, "section", "", "section of the configuration file, as in openssl ca -name (default: default_ca)")
	f.StringVar(&c.from.Cert, "cert", "", "path to the CA certificate file")
	f.StringVar(&c.from.Key, "key", "", "path to the CA private key file")
	f.StringVar(&c.from.Chain, "chain", "", "path to the certificate chain file of an intermediate CA")
	f.StringVar(&c.passwordFile, "password-file", "", "read the private key password from the first line of this file, or - for standard input (default: prompt)")
	f.StringArrayVar(&c.from.Lists, "crl", nil, "CRL file from which to import additional revocations (repeatable)")
	f.StringArrayVar(&c.from.Issued, "issued", nil, "file containing issued certificates that are not listed in the OpenSSL index (repeatable)")
	f.Int64Var(&c.from.NextList, "crl-number", 0, "number of the next CRL (default: continue the existing sequence)")
	f.BoolVar(&c.from.Renewable, "renewable", false, "allow currently valid certificates to be renewed without admin credentials")
	f.BoolVar(&c.asOfCopy, "as-of-copy", false, "import an exported CA without requiring a newer CRL (--crl); certificates revoked after the export become valid again")
	f.BoolVar(&c.dryRun, "dry-run", false, "show what would be imported without making changes")
	f.StringArrayVar(&c.urls.CRLURLs, "crl-url", nil, "CRL URL to include in new certificates (repeatable; default: unchanged)")
	f.StringArrayVar(&c.urls.IssuerURLs, "issuer-url", nil, "URL of the CA certificate to include in new certificates (repeatable; default: unchanged)")
	f.StringArrayVar(&c.urls.OCSPURLs, "ocsp-url", nil, "OCSP responder URL to include in new certificates (repeatable; default: unchanged)")
	f.StringVar(&c.pkiURL, "pki-url", "", "base URL (http://HOST:PORT) of the members' PKI listener (holdfast server --listen-pki); sets --crl-url, --issuer-url and --ocsp-url")
	f.StringVar(&c.crlLife, "crl-ttl", "", "validity period of CRLs (default: the imported value, or 7d if not set)")
	c.keys.AddFlags(cmd)
	c.policy.flags(cmd)
	c.flags(cmd)
	return cmd
}

func (c *caImport) run(cmd *cobra.Command, name string) error {
	if c.dryRun {
		cmdutil.WarnUnused(cmd, "with --dry-run")
	}
	s, err := c.open(cmd)
	if err != nil {
		return err
	}
	p := &s.Authority
	if urls := slices.Concat(p.CRLURLs, p.OCSPURLs); len(urls) > 0 {
		s.Notes = append(s.Notes, fmt.Sprintf("clients check for revocations at %q; serve the cluster's revocation data there (holdfast ca crl %s --out FILE, holdfast server --listen-pki)", urls, name))
	}
	if err := c.override(cmd, name, p); err != nil {
		return err
	}
	if err := authority.CheckPortable(p, name, cmdutil.Now()); err != nil {
		return err
	}
	subject, err := certs.SubjectOf(s.Certificate)
	if err != nil {
		return err
	}
	r := importReport{
		Name: name, Subject: subject.String(), NotAfter: s.Certificate.NotAfter, Files: s.Files, Certificates: s.Issued, Revocations: s.Revoked, Listed: s.Listed,
		NextList: p.ListNumber + 1, Policy: p.Policy, Known: s.Known, Notes: s.Notes,
	}
	for _, note := range s.Notes {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: "+note)
	}
	if !c.dryRun {
		if r.Import, err = c.send(cmd, name, s); err != nil {
			return err
		}
	}
	if c.output == "json" {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), r)
	}
	r.print(cmd.OutOrStdout())
	return nil
}

func (c *caImport) open(cmd *cobra.Command) (*caimport.Source, error) {
	o := c.from
	if o.From == "" && o.Cert == "" && o.Config == "" {
		return nil, cmdutil.UsageError(errors.New("specify the CA to import: holdfast ca import CA DIR, CA FILE, or CA --cert FILE --key FILE"))
	}
	p := cmdutil.NewProgress(cmd.ErrOrStderr(), "checked")
	defer p.End()
	p.Unit = "records"
	o.Env, o.Now, o.Progress = os.LookupEnv, cmdutil.Now(), func() { p.Add(1) }
	o.Password = func(file string) (string, error) { return readPassword(cmd, c.passwordFile, "password for "+file) }
	o.Keys = func() (backupfile.Keys, error) { return c.keys.Keys(cmd, false) }
	s, err := caimport.Open(cmd.Context(), o)
	if err == nil && s.Copied.IsZero() && (c.asOfCopy || c.keys.Given()) {
		err = cmdutil.UsageError(errors.New("--as-of-copy, --code-file, --identity, --signed-by and --any-signer apply only to a file written by holdfast ca export"))
	}
	return s, err
}

// override applies the flags to the settings that were read from the source.
func (c *caImport) override(cmd *cobra.Command, name string, p *pkitypes.Portable) (err error) {
	var policy *certs.Policy
	if p.Policy.Subject == nil {
		p.Policy.Subject = map[string]certs.Rule{}
	}
	if c.policy.file != "" {
		policy, err = c.policy.policy(cmd)
	} else {
		policy, err = c.policy.apply(cmd, p.Policy)
	}
	if err != nil {
		return err
	}
	p.Policy = *policy
	if c.urls.Name = name; c.pkiURL != "" {
		addPKIURLs(&c.urls, c.pkiURL)
	}
	for to, given := range map[*[]string][]string{&p.CRLURLs: c.urls.CRLURLs, &p.IssuerURLs: c.urls.IssuerURLs, &p.OCSPURLs: c.urls.OCSPURLs} {
		if given != nil {
			*to = given
		}
	}
	if c.crlLife != "" {
		p.CRLLife, err = parseTTL("--crl-ttl", c.crlLife)
	}
	return err
}

func (c *caImport) send(cmd *cobra.Command, name string, s *caimport.Source) (*pkitypes.Import, error) {
	members, err := c.Client()
	if err != nil {
		return nil, err
	}
	if !s.Copied.IsZero() && !s.CaughtUp && !c.asOfCopy {
		return nil, cmdutil.WithHint(
			fmt.Errorf("the export contains no revocations after %s, so certificates revoked since then could become valid again", s.Copied.Format(time.RFC3339)),
			"pass the CA's latest full CRL with --crl FILE; it must be newer than the export. If there is no such CRL, use --as-of-copy",
		)
	}
	p := cmdutil.NewProgress(cmd.ErrOrStderr(), "sent")
	p.Unit = "records"
	state, err := members.Import(cmd.Context(), name, s.Authority, s.Records, func(send func(pkitypes.PortableRecord) error) error {
		return s.Each(func(r pkitypes.PortableRecord) error { p.Add(1); return send(r) })
	})
	if p.End(); err != nil && state != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "the import was interrupted after %d of %d records: run the command again\n", state.Done, state.Records)
	}
	return state, err
}

func (r *importReport) print(w io.Writer) {
	fmt.Fprintf(w, "read %s\n", strings.Join(r.Files, ", "))
	fmt.Fprintf(w, "found %q, until %s; certificates: %d, revocations: %d", r.Subject, r.NotAfter.UTC().Format(time.DateOnly), r.Certificates, r.Revocations)
	if r.Listed > 0 {
		fmt.Fprintf(w, ", CRL entries: %d", r.Listed)
	}
	fmt.Fprintln(w)
	switch i := r.Import; {
	case i == nil:
		fmt.Fprintln(w, "nothing was imported; omit --dry-run to import, or use --output json to see the policy")
	case i.Existed:
		fmt.Fprintf(w, "CA %s already exists; new certificates: %d, new revocations: %d\n", r.Name, i.Issued, i.Revoked)
		fmt.Fprintf(w, "its settings and existing records are unchanged, regardless of the files and flags; see: holdfast ca policy %s\n", r.Name)
	default:
		fmt.Fprintf(w, "imported CA %s; the next CRL number is %d\n", r.Name, r.NextList)
		fmt.Fprintf(w, "from now on, issue and revoke its certificates only in this cluster. See: holdfast ca show %s, holdfast cert list %[1]s\n", r.Name)
	}
	if !r.Known.IsZero() {
		fmt.Fprintf(w, "revocations after %s may be missing from these files; revoke those certificates again\n", r.Known.UTC().Format(time.RFC3339))
	}
}
