package pkicmd

import (
	"cmp"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// profileHelp lists the profiles.
func profileHelp() string {
	var b strings.Builder
	for _, f := range certs.Forms() {
		fmt.Fprintf(&b, "  %-14s %s (%s)\n", f.Name, f.About, f.Usages())
	}
	return b.String()
}

// order contains the flags of issue and sign.
type order struct {
	authorityTarget
	profile, subject, life   string
	hosts                    []string
	token, oidcToken, origin string // files
}

func (o *order) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.profile, "profile", "", "purpose of the certificate; the cluster's own issuers have only one each and need no flag")
	f.StringVar(&o.subject, "subject", "", "its subject, as /O=Example/CN=name")
	f.StringSliceVar(&o.hosts, "host", nil, "host names, addresses and SPIFFE ids, comma-separated or repeated")
	f.StringVar(&o.life, "ttl", "", "its lifetime, such as 90d (default: from the policy); with less than that, its holder cannot renew it")
	cmdutil.AddFlagAlias(f, "valid-for", "ttl")
	f.StringVar(&o.token, "token-file", "", "file with a request token of \"holdfast ca grant\"; no client context or certificate is needed then. - is standard input")
	f.StringVar(&o.oidcToken, "oidc-token-file", "", "file with an OIDC token that a grant trusts, such as that of a Kubernetes service account; needs --origin. - is standard input")
	f.StringVar(&o.origin, "origin", "", "with --oidc-token-file: file that says where the cluster is, as \"holdfast ca grant\" has printed it")
	o.authorityTarget.flags(cmd)
}

func newCAIssue() *cobra.Command {
	var o order
	var name, kind, out string
	cmd := &cobra.Command{
		Use: "issue NAME --profile PROFILE --name COMMON-NAME", Short: "Create a key here and get a certificate for it from an authority", Args: cobra.ExactArgs(1),
		Long: `Create a key on this host, get a certificate for it from the authority NAME, and write to --out:

  key.pem    the private key, which does not leave this host
  cert.pem   the certificate, followed by the authority's own if that has another CA above it
  ca.pem     the authority itself, to be trusted: so certificates of other authorities are not accepted. It is self-signed,
             so OpenSSL, nginx, haproxy, Python, Java, Go and curl take it as it is

  renew.yaml where the certificate is renewed: "holdfast ca renew DIR" on this host, or "holdfast cert agent DIR" by itself

All are new files with mode 0600; existing files are not overwritten. The profiles:

` + profileHelp(),
		Example: `  holdfast ca issue web --profile server --name db --host db.example.com \
      --out db

  # Issue a certificate for a client of the store.
  holdfast ca issue client --name alice --ttl 30d --out alice`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.subject == "" && name != "" {
				o.subject = certs.DN{{Name: "commonName", Value: name}}.String()
			} else if name != "" || o.subject == "" && o.profile != "spiffe" { // there the id is the name
				return cmdutil.UsageError(errors.New("give the certificate a name, with --name or --subject: --name COMMON-NAME, or --subject /O=Example/CN=NAME"))
			}
			names := []string{certagent.KeyFile, certagent.CertFile, certagent.CAFile, certagent.OriginFile}
			files, err := cmdutil.CreateFiles(out, true, 0o600, names...)
			if err != nil {
				return err
			}
			defer files.Discard()
			answer, key, err := o.issue(cmd, args[0], kind)
			if err != nil {
				return err
			}
			var origin []byte
			if answer.Renew != nil {
				if origin, err = answer.Renew.Text(); err != nil {
					return err
				}
			}
			if err := files.Write(key, []byte(answer.Certificate), []byte(answer.CA), origin); err != nil {
				return cmdutil.UnwrittenCertificate(err, args[0], answer.Serial)
			}
			if origin == nil { // an earlier release, or no public port
				if err := os.Remove(filepath.Join(out, certagent.OriginFile)); err != nil {
					return err
				}
			}
			names = names[:3]
			for i, name := range names {
				names[i] = filepath.Join(out, name)
			}
			if err := o.report(cmd, answer, strings.Join(names, ", ")); err != nil || origin == nil || o.output == "json" {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "renew it with: holdfast ca renew %s, or by itself: holdfast cert agent %s\n", out, out)
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&name, "name", "", "its common name; short for --subject /CN=NAME")
	f.StringVar(&kind, "key", "p256", "kind of the new key: "+strings.Join(append(certs.KeyKinds(), "ed25519"), ", "))
	f.StringVar(&out, "out", ".", "directory for the files")
	o.flags(cmd)
	return cmd
}

// issue creates a key and gets a certificate for it.
func (o *order) issue(cmd *cobra.Command, authority, kind string) (*admintypes.SignAnswer, []byte, error) {
	var subject certs.DN
	var err error
	if o.subject != "" {
		if subject, err = certs.ParseDN(o.subject); err != nil {
			return nil, nil, err
		}
	}
	src := certs.Source{Now: cmdutil.Now(), Rand: rand.Reader}
	var key crypto.Signer
	if kind == "ed25519" {
		_, key, err = ed25519.GenerateKey(rand.Reader)
	} else {
		key, err = certs.GenerateKeyOf(src, kind)
	}
	if err != nil {
		return nil, nil, err
	}
	csr, err := certs.NewLeafRequest(src, key, subject, o.hosts)
	if err != nil {
		return nil, nil, err
	}
	encoded, err := certs.EncodeKey(key)
	if err != nil {
		return nil, nil, err
	}
	answer, err := o.sign(cmd, authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}), admintypes.SignBody{})
	return answer, encoded, err
}

// sign sends a signing request.
func (o *order) sign(cmd *cobra.Command, authority string, csr []byte, b admintypes.SignBody) (*admintypes.SignAnswer, error) {
	life, err := parseLife(cmdutil.TypedFlag(cmd.Flags(), "ttl"), o.life)
	if err != nil {
		return nil, err
	}
	b.Profile, b.CSR, b.Life = o.profile, string(csr), life
	switch {
	case (o.oidcToken == "") != (o.origin == "") || o.oidcToken != "" && o.token != "":
		return nil, cmdutil.UsageError(errors.New("give --oidc-token-file and --origin together, and without --token-file"))
	case o.oidcToken != "":
		cmdutil.WarnUnused(cmd, "with --oidc-token-file")
		origin, err := certagent.ReadOrigin(o.origin)
		if err != nil {
			return nil, err
		}
		text, err := cmdutil.ReadText(cmd.InOrStdin(), o.oidcToken, userfile.MaxSecret)
		if err != nil {
			return nil, err
		}
		token := strings.TrimSpace(string(text))
		if _, _, err := idtoken.Peek(token); err != nil {
			return nil, fmt.Errorf("--oidc-token-file %s: %w", o.oidcToken, err)
		}
		return adminclient.RequestAsWorkload(cmd.Context(), cmdutil.HostEnv(), origin, admintypes.RequestBody{OIDCToken: token, Authority: authority, SignBody: b})
	case o.token != "":
		cmdutil.WarnUnused(cmd, "with --token-file")
		text, err := cmdutil.ReadText(cmd.InOrStdin(), o.token, userfile.MaxSecret)
		if err != nil {
			return nil, err
		}
		token, err := certs.ParseRequestToken(strings.TrimSpace(string(text)))
		if err != nil {
			return nil, fmt.Errorf("--token-file %s: %w", o.token, err)
		}
		return adminclient.Request(cmd.Context(), cmdutil.HostEnv(), token, admintypes.RequestBody{Authority: authority, SignBody: b})
	}
	var answer admintypes.SignAnswer
	return &answer, cmdutil.Call(cmd.Context(), &o.Target, cmdutil.AuthorityPath(authority, "/sign"), b, &answer)
}

// report prints what was issued; if where is empty, it prints the certificate itself.
func (o *order) report(cmd *cobra.Command, a *admintypes.SignAnswer, where string) error {
	for _, n := range a.Notes {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: "+n)
	}
	if a.Repeated {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: the same was asked within the last minute; this is the certificate from then")
	}
	w := cmd.OutOrStdout()
	switch {
	case o.output == "json":
		return cmdutil.PrintJSON(w, a)
	case where == "":
		fmt.Fprint(w, a.Certificate)
	default:
		fmt.Fprintf(w, "issued %s, serial %s, until %s\nwrote %s\n", cmp.Or(a.Subject, "without a subject"), a.Serial, a.NotAfter.UTC().Format("2006-01-02"), where)
	}
	return nil
}

func newCASign() *cobra.Command {
	var o order
	var file, out string
	cmd := &cobra.Command{
		Use: "sign NAME --csr FILE --profile PROFILE", Short: "Issue a certificate for a signing request that was created elsewhere", Args: cobra.ExactArgs(1),
		Long: `Issue a certificate for a signing request (PKCS #10, PEM or DER; - is standard input). Only the request is sent, even if the file
contains more. Subject and names come from the request, unless --subject or --host is given. Extensions come from the profile:
others in the request are left out with a note, and CA:TRUE is refused. The certificate is printed, or written to --out. The same
request within a minute gets the same certificate. The profiles:

` + profileHelp(),
		Example: "  holdfast ca sign web --profile server --csr db.csr --out db.pem",
		RunE: func(cmd *cobra.Command, args []string) error {
			if file == "" {
				return cmdutil.UsageError(errors.New("--csr FILE is missing"))
			}
			data, err := cmdutil.ReadInput(cmd.InOrStdin(), file, pemfile.MaxSize)
			if err != nil {
				return err
			}
			csr, err := pemfile.FindOne(data, pemfile.Request, pemfile.Known)
			if err != nil {
				return fmt.Errorf("--csr %s holds no signing request that can be used: %w", file, err)
			}
			place, err := cmdutil.CreateFile(out, 0o644)
			if err != nil {
				return err
			}
			defer place.Discard()
			answer, err := o.sign(cmd, args[0], csr.Text(), admintypes.SignBody{Subject: o.subject, Hosts: o.hosts})
			if err != nil {
				return err
			}
			if err := place.Write([]byte(answer.Certificate)); err != nil {
				return cmdutil.UnwrittenCertificate(err, args[0], answer.Serial)
			}
			return o.report(cmd, answer, out)
		},
	}
	f := cmd.Flags()
	f.StringVar(&file, "csr", "", "the request")
	f.StringVar(&out, "out", "", "new file for the certificate (default: print it)")
	o.flags(cmd)
	return cmd
}

func newCARevoke() *cobra.Command {
	var t authorityTarget
	var b admintypes.RevokeBody
	var file string
	cmd := &cobra.Command{
		Use: "revoke NAME [SERIAL]", Short: "Revoke certificates; their connections are cut at once", Args: cobra.RangeArgs(1, 2),
		PostRunE: t.checkRevocation,
		Long: `Revoke certificates of an authority: by serial number, by file, or all with a common name. When the command returns, the
revocation is in the log: requests with the certificate are refused, every member cuts its connections, and the revocation list
is renewed. Revoking twice changes nothing. --force is needed if no admin would be left, or too few members for a majority.

Reasons: unspecified, keyCompromise, CACompromise, affiliationChanged, superseded, cessationOfOperation, privilegeWithdrawn,
AACompromise. A certificate cannot be put on hold: a revocation is permanent.

The predecessors and renewals of a certificate are revoked with it, unless the reason is superseded. A key that is revoked as
keyCompromise is never certified again. After revoking an admin, the command lists the credentials that this admin has created.`,
		Example: `  # Revoke all certificates of a lost laptop.
  holdfast ca revoke vpn --name ann-laptop --reason keyCompromise

  # Revoke one certificate, by its file or its serial number.
  holdfast ca revoke web --cert db/cert.pem
  holdfast ca revoke web 5f0c1e9a7b3d2c41`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				b.Serial = args[1]
			}
			if file != "" {
				certificates, err := readCertificates("--cert", file)
				if err != nil {
					return err
				}
				b.Certificate = string(certs.EncodeCertificates(certificates[0]))
			}
			given := slices.DeleteFunc([]string{b.Serial, b.Certificate, b.CommonName}, func(s string) bool { return s == "" })
			if len(given) != 1 {
				return cmdutil.UsageError(errors.New("say what to revoke: one of SERIAL, --cert and --name"))
			}
			answer, err := revokeCertificates(cmd.Context(), &t.Target, args[0], b)
			if err != nil {
				return err
			}
			remaining := createdByRevoked(cmd, &t.Target, args[0], answer.Revoked)
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), struct {
					admintypes.RevokeAnswer
					Remaining []pkitypes.Credential `json:"remaining,omitempty"`
				}{answer, remaining})
			}
			printRevoked(cmd.OutOrStdout(), answer.Revoked)
			if len(answer.Revoked) == 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "nothing to revoke: every certificate of that name is revoked or has expired")
			}
			return printRemaining(cmd.OutOrStdout(), remaining)
		},
	}
	f := cmd.Flags()
	f.StringVar(&file, "cert", "", "file with the certificate, PEM")
	f.StringVar(&b.CommonName, "name", "", "revoke every certificate with this common name")
	f.StringVar(&b.Reason, "reason", "", "the reason (default: unspecified)")
	f.BoolVar(&b.Force, "force", false, "revoke even the last admin, or members without which there is no majority")
	t.flags(cmd)
	return cmd
}
