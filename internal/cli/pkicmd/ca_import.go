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

// importReport is what the command prints.
type importReport struct {
	Name         string           `json:"name"`
	Subject      string           `json:"subject"`
	NotAfter     time.Time        `json:"notAfter"`
	Files        []string         `json:"files"`
	Certificates int64            `json:"certificates"`
	Revocations  int64            `json:"revocations"`
	Listed       int64            `json:"listed"` // lines of revocation lists
	NextList     int64            `json:"nextList"`
	Policy       certs.Policy     `json:"policy"`
	Known        time.Time        `json:"revocationsKnownUntil,omitzero"`
	Notes        []string         `json:"notes,omitempty"`
	Import       *pkitypes.Import `json:"import,omitempty"` // nil: a dry run
}

func newCAImport() *cobra.Command {
	var c caImport
	cmd := &cobra.Command{
		Use: "import NAME [DIR|FILE]", Short: "Take over an authority of openssl or easy-rsa, from PKCS #12, or from its copy", Args: cobra.RangeArgs(1, 2),
		Long: `Take over an authority that exists, with its key, what it has issued and what it has revoked. Nobody has to trust anything new.

Rules for subjects and lifetimes come from openssl.cnf; flags override them. Numbers of revocation lists go on. Notes say what is not taken
over. The files are not changed. The authority appears when all of its records are in the cluster: after an interruption run the command
again. If the authority is there already, the command adds the certificates and revocations that it lacks, and takes back none.`,
		Example: `  # Check a directory of openssl ca or easy-rsa offline, and then import it.
  holdfast ca import corp /root/ca --dry-run
  holdfast ca import corp /root/ca

  # Import PEM files, or a PKCS #12 file.
  holdfast ca import corp --cert ca.pem --key ca-key.pem --issued server.pem
  holdfast ca import corp ca.p12

  # Import a file of "holdfast ca export".
  holdfast ca import corp corp.age --crl newest.crl`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				c.from.From = args[1]
			}
			return c.run(cmd, args[0])
		},
	}
	f := cmd.Flags()
	f.StringVar(&c.from.Config, "config", "", "configuration of openssl ca (default: the one in DIR)")
	f.StringVar(&c.from.Section, "section", "", "its section, as openssl ca -name (default: default_ca)")
	f.StringVar(&c.from.Cert, "cert", "", "the authority's certificate")
	f.StringVar(&c.from.Key, "key", "", "the authority's key")
	f.StringVar(&c.from.Chain, "chain", "", "file with the certificates above an intermediate")
	f.StringVar(&c.passwordFile, "password-file", "", "file whose first line is the password of the key; - is standard input (default: a prompt)")
	f.StringArrayVar(&c.from.Lists, "crl", nil, "file with a revocation list of the authority: what it names is revoked too (repeatable)")
	f.StringArrayVar(&c.from.Issued, "issued", nil, "file with certificates of the authority that are in no index (repeatable)")
	f.Int64Var(&c.from.NextList, "crl-number", 0, "number of the next revocation list (default: it goes on)")
	f.BoolVar(&c.from.Renewable, "renewable", false, "holders of the certificates that are valid now may renew them without an admin")
	f.BoolVar(&c.asOfCopy, "as-of-copy", false, "take a copy without a newer --crl: what was revoked after it was made is good again")
	f.BoolVar(&c.dryRun, "dry-run", false, "only read the files, and say what would be imported")
	f.StringArrayVar(&c.urls.CRLURLs, "crl-url", nil, "URL of its revocation list in new certificates (repeatable; default: as before)")
	f.StringArrayVar(&c.urls.IssuerURLs, "issuer-url", nil, "the same for its own certificate")
	f.StringArrayVar(&c.urls.OCSPURLs, "ocsp-url", nil, "the same for its OCSP answers")
	f.StringVar(&c.pkiURL, "pki-url", "", "http://HOST:PORT at which members serve all three (holdfast server --listen-pki)")
	f.StringVar(&c.crlLife, "crl-ttl", "", "lifetime of a revocation list (default: as before, or 7d)")
	cmdutil.AddFlagAlias(f, "crl-life", "crl-ttl")
	c.keys.AddFlags(cmd)
	c.policy.flags(cmd)
	c.flags(cmd)
	return cmd
}

func (c *caImport) run(cmd *cobra.Command, name string) error {
	s, err := c.open(cmd)
	if err != nil {
		return err
	}
	p := &s.Authority
	if urls := slices.Concat(p.CRLURLs, p.OCSPURLs); len(urls) > 0 {
		s.Notes = append(s.Notes, fmt.Sprintf("clients look for revocations at %q: have the cluster's served there (holdfast ca crl %s --out FILE, holdfast server --listen-pki)", urls, name))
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
		return nil, cmdutil.UsageError(errors.New("say where the authority is: holdfast ca import NAME DIR, NAME FILE, or NAME --cert FILE --key FILE"))
	}
	p := cmdutil.NewProgress(cmd.ErrOrStderr(), "checked")
	defer p.End()
	p.Unit = "records"
	o.Env, o.Now, o.Progress = os.LookupEnv, cmdutil.Now(), func() { p.Add(1) }
	o.Password = func(file string) (string, error) { return password(cmd, c.passwordFile, "password of "+file) }
	o.Keys = func() (backupfile.Keys, error) { return c.keys.Keys(cmd, false) }
	s, err := caimport.Open(cmd.Context(), o)
	if err == nil && s.Copied.IsZero() && (c.asOfCopy || c.keys.Given()) {
		err = cmdutil.UsageError(errors.New("--as-of-copy, --code-file, --identity, --signed-by and --any-signer are for a file of holdfast ca export"))
	}
	return s, err
}

// override puts the flags in the place of the settings that were read.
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
		p.CRLLife, err = parseLife(cmdutil.TypedFlag(cmd.Flags(), "crl-ttl"), c.crlLife)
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
			fmt.Errorf("the copy knows no revocation after %s: certificates that were revoked since could be good again", s.Copied.Format(time.RFC3339)),
			"give the authority's newest full revocation list with --crl FILE; one from before the copy does not count. If there is none: --as-of-copy",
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
		fmt.Fprintf(w, ", on revocation lists: %d", r.Listed)
	}
	fmt.Fprintln(w)
	switch i := r.Import; {
	case i == nil:
		fmt.Fprintln(w, "nothing was imported: that is done without --dry-run. --output json has the policy")
	case i.Existed:
		fmt.Fprintf(w, "the authority %s was there; new certificates: %d, new revocations: %d\n", r.Name, i.Issued, i.Revoked)
		fmt.Fprintf(w, "its settings and the records that it had are as they were, whatever the files and flags say: holdfast ca policy %s\n", r.Name)
	default:
		fmt.Fprintf(w, "imported the authority %s; its revocation lists go on with number %d\n", r.Name, r.NextList)
		fmt.Fprintf(w, "issue and revoke only here from now on. See: holdfast ca show %s, holdfast ca certs %[1]s\n", r.Name)
	}
	if !r.Known.IsZero() {
		fmt.Fprintf(w, "revocations after %s may be missing in these files: revoke those certificates again\n", r.Known.UTC().Format(time.RFC3339))
	}
}
