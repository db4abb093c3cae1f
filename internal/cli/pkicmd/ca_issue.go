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

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// profileHelp returns the list of profiles for help texts, wrapped at 80 columns.
func profileHelp() string {
	var b strings.Builder
	for _, f := range certs.Forms() {
		line := fmt.Sprintf("  %-14s", f.Name)
		for _, word := range strings.Fields(f.About + " (" + f.Usages() + ")") {
			if len(line)+1+len(word) > 80 {
				b.WriteString(line + "\n")
				line = strings.Repeat(" ", 16)
			}
			line += " " + word
		}
		b.WriteString(line + "\n")
	}
	return b.String()
}

// issueFlags holds the flags shared by `holdfast cert issue` and `holdfast ca sign`.
type issueFlags struct {
	authorityTarget
	profile, subject, life   string
	hosts                    []string
	token, oidcToken, origin string // file names
}

func (o *issueFlags) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.profile, "profile", "", "certificate profile; optional for the cluster's built-in issuers, which each have a single profile")
	f.StringVar(&o.subject, "subject", "", "subject of the certificate, such as /O=Example/CN=name")
	f.StringSliceVar(&o.hosts, "host", nil, "host names, IP addresses and SPIFFE IDs, comma-separated or repeated")
	f.StringVar(&o.life, "ttl", "", "lifetime of the certificate, such as 90d (default: from the policy); certificates with a lifetime shorter than the default cannot be renewed")
	f.StringVar(&o.token, "token-file", "", "file containing a request token from \"holdfast ca grant\", or - for standard input; used instead of the client context and certificate")
	f.StringVar(&o.oidcToken, "oidc-token-file", "", "file containing an OIDC token, such as a Kubernetes service account token, or - for standard input; requires --origin")
	f.StringVar(&o.origin, "origin", "", "file containing the cluster's connection settings, as printed by \"holdfast ca grant\"; requires --oidc-token-file, or --token-file if the cluster has moved")
	o.authorityTarget.flags(cmd)
}

func newCAIssue() *cobra.Command {
	var o issueFlags
	var name, kind, out string
	cmd := &cobra.Command{
		Use: "issue CA --profile PROFILE --name COMMON-NAME", Short: "Generate a private key locally and issue a certificate", Args: cobra.ExactArgs(1),
		Long: `Generate a private key on this host, request a certificate from the specified
CA, and write these files to the --out directory:

  key.pem      The private key, which never leaves this host.
  cert.pem     The certificate, followed by the CA certificate if the CA is an
               intermediate.
  ca.pem       The trust anchor for this CA only, so that certificates from
               other CAs are rejected. The trust anchor is self-signed, so
               OpenSSL, nginx, haproxy, Python, Java, Go and curl accept it
               without further configuration.
  renew.yaml   The settings for renewing the certificate. Renew on this host
               with "holdfast cert renew DIR", or automatically with
               "holdfast cert agent DIR".

The files are created with mode 0600, and existing files are never overwritten.
If they already hold a valid certificate for this request, the command succeeds.
The profiles are:

` + profileHelp(),
		Example: `  holdfast cert issue web --profile server --name db --host db.example.com \
      --out db

  # Issue a certificate for a client of the store.
  holdfast cert issue client --name alice --ttl 30d --out alice`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.subject == "" && name != "" {
				o.subject = certs.DN{{Name: "commonName", Value: name}}.String()
			} else if name != "" || o.subject == "" && o.profile != "spiffe" { // the SPIFFE ID serves as the name
				return cmdutil.UsageError(errors.New("specify exactly one of --name or --subject: --name COMMON-NAME, or --subject /O=Example/CN=NAME"))
			}
			names := []string{hostcert.KeyFile, hostcert.CertFile, hostcert.CAFile, hostcert.OriginFile}
			files, err := cmdutil.CreateFiles(out, true, 0o600, names...)
			if errors.Is(err, cmdutil.ErrFileExists) {
				answer, why := o.confirmIssued(cmd, args[0], kind, out)
				if why != nil {
					return cmdutil.NotKept(err, why)
				}
				return o.reportKept(cmd, answer, out)
			}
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
			if origin == nil { // not renewable, or the member runs an earlier release or has no public port
				if err := os.Remove(filepath.Join(out, hostcert.OriginFile)); err != nil {
					return err
				}
			}
			names = names[:3]
			for i, name := range names {
				names[i] = filepath.Join(out, name)
			}
			if err := o.report(cmd, answer, strings.Join(names, ", ")); err != nil || o.output == "json" {
				return err
			}
			if origin == nil {
				if o.life != "" {
					fmt.Fprintln(cmd.ErrOrStderr(), "note: this certificate cannot be renewed, so renew.yaml was not written; renewal requires at least the CA's default lifetime")
				}
				return nil
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "renew it with: holdfast cert renew %s, or automatically with: holdfast cert agent %s\n", out, out)
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&name, "name", "", "common name of the certificate; short for --subject /CN=NAME")
	f.StringVar(&kind, "key", "p256", "type of the new key: "+strings.Join(append(certs.KeyKinds(), "ed25519"), ", "))
	f.StringVar(&out, "out", ".", "directory to write the files to")
	o.flags(cmd)
	cmdutil.PrintableDirectory(cmd, "out")
	return cmd
}

// issue generates a key and requests a certificate for it.
func (o *issueFlags) issue(cmd *cobra.Command, authority, kind string) (*admintypes.SignAnswer, []byte, error) {
	var err error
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
	encoded, err := certs.EncodeKey(key)
	if err != nil {
		return nil, nil, err
	}
	answer, err := o.request(cmd, authority, key, admintypes.SignBody{})
	return answer, encoded, err
}

// request submits a CSR for key, with the subject and the hosts in the flags.
func (o *issueFlags) request(cmd *cobra.Command, authority string, key crypto.Signer, b admintypes.SignBody) (_ *admintypes.SignAnswer, err error) {
	var subject certs.DN
	if o.subject != "" {
		if subject, err = certs.ParseDN(o.subject); err != nil {
			return nil, err
		}
	}
	csr, err := certs.NewLeafRequest(certs.Source{Now: cmdutil.Now(), Rand: rand.Reader}, key, subject, o.hosts)
	if err != nil {
		return nil, err
	}
	return o.sign(cmd, authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}), b)
}

// sign submits a CSR to the CA.
func (o *issueFlags) sign(cmd *cobra.Command, authority string, csr []byte, b admintypes.SignBody) (*admintypes.SignAnswer, error) {
	life, err := parseTTL("--ttl", o.life)
	if err != nil {
		return nil, err
	}
	b.Profile, b.CSR, b.Life = o.profile, string(csr), life
	switch {
	case o.token == "" && (o.oidcToken == "") != (o.origin == "") || o.oidcToken != "" && o.token != "":
		return nil, cmdutil.UsageError(errors.New("--oidc-token-file and --origin must be used together, and without --token-file"))
	case o.oidcToken != "":
		cmdutil.WarnUnused(cmd, "with --oidc-token-file")
		origin, err := hostcert.ReadOrigin(o.origin)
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
		if o.origin != "" { // the token still pins the root
			origin, err := hostcert.ReadOrigin(o.origin)
			if err != nil {
				return nil, err
			}
			token.Endpoints = origin.Members
		}
		return adminclient.Request(cmd.Context(), cmdutil.HostEnv(), token, admintypes.RequestBody{Authority: authority, SignBody: b})
	}
	answer, err := api.Sign.At(authority).Call(cmd.Context(), &o.Target, b)
	return &answer, err
}

// report prints a summary of the issued certificate. If where is empty, the full certificate is
// printed.
func (o *issueFlags) report(cmd *cobra.Command, a *admintypes.SignAnswer, where string) error {
	for _, n := range a.Notes {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: "+n)
	}
	if a.Repeated {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: an identical request was made within the last minute; this is the certificate issued for that request")
	}
	w := cmd.OutOrStdout()
	switch {
	case o.output == "json":
		return cmdutil.PrintJSON(w, a)
	case where == "":
		fmt.Fprint(w, a.Certificate)
	default:
		fmt.Fprintf(w, "issued %s, serial %s, until %s\nwrote %s\n", cmp.Or(a.Subject, "(no subject)"), a.Serial, a.NotAfter.UTC().Format("2006-01-02"), where)
	}
	return nil
}

func newCASign() *cobra.Command {
	var o issueFlags
	var file, out string
	cmd := &cobra.Command{
		Use: "sign CA --csr FILE --profile PROFILE", Short: "Issue a certificate for an existing CSR", Args: cobra.ExactArgs(1),
		Long: `Issue a certificate for a PKCS #10 certificate signing request (CSR) in PEM or
DER format. Use --csr - to read standard input. Only the CSR is sent to the
cluster, even if the file contains other data.

The subject and names are taken from the CSR, unless you specify --subject or
--host. Extensions are taken from the profile. Other extensions in the CSR are
omitted with a note, and a CSR with CA:TRUE is rejected. The certificate is
printed, or written to --out. Repeating a request within a minute returns the
same certificate. The profiles are:

` + profileHelp(),
		Example: "  holdfast ca sign web --profile server --csr db.csr --out db.pem",
		RunE: func(cmd *cobra.Command, args []string) error {
			if file == "" {
				return cmdutil.UsageError(errors.New("--csr FILE is required"))
			}
			data, err := cmdutil.ReadInput(cmd.InOrStdin(), file, pemfile.MaxSize)
			if err != nil {
				return err
			}
			csr, err := pemfile.FindOne(data, pemfile.Request, pemfile.Known)
			if err != nil {
				return fmt.Errorf("--csr %s contains no usable CSR: %w", file, err)
			}
			certFile, err := cmdutil.CreateFile(out, 0o644)
			if errors.Is(err, cmdutil.ErrFileExists) {
				answer, why := o.confirmSigned(cmd, args[0], csr.Text(), out)
				if why != nil {
					return cmdutil.NotKept(err, why)
				}
				return o.reportKept(cmd, answer, out)
			}
			if err != nil {
				return err
			}
			defer certFile.Discard()
			answer, err := o.sign(cmd, args[0], csr.Text(), admintypes.SignBody{Subject: o.subject, Hosts: o.hosts})
			if err != nil {
				return err
			}
			if err := certFile.Write([]byte(answer.Certificate)); err != nil {
				return cmdutil.UnwrittenCertificate(err, args[0], answer.Serial)
			}
			return o.report(cmd, answer, out)
		},
	}
	f := cmd.Flags()
	f.StringVar(&file, "csr", "", "path to the CSR file, or - for standard input")
	f.StringVar(&out, "out", "", "new file to write the certificate to (default: standard output)")
	o.flags(cmd)
	cmdutil.PrintablePublicFile(cmd, "out")
	return cmd
}

// isBuiltinIssuer reports whether name is one of the cluster's own issuers, or a generation of one.
// Members enforce the revocations of these issuers without a CRL.
func isBuiltinIssuer(name string) bool {
	name, _, _ = strings.Cut(name, ".")
	return slices.Contains([]string{"member", "admin", "client", "agent", "kms"}, name)
}

func newCARevoke() *cobra.Command {
	var t authorityTarget
	var b admintypes.RevokeBody
	var file string
	cmd := &cobra.Command{
		Use: "revoke CA [SERIAL]", Short: "Revoke certificates and close their connections", Args: cobra.RangeArgs(1, 2),
		PostRunE: t.checkRevocation,
		Long: `Revoke certificates of a CA by serial number, by file or by common name. When
the command returns, the revocation is committed: requests that use the
certificate are rejected, all members close connections that use the
certificate, and the certificate revocation list (CRL) is reissued. A revoked
certificate keeps its first date and reason. --force is required if the
revocation would remove the last admin, or would leave too few reachable members
for a quorum.

Valid reasons are unspecified, keyCompromise, CACompromise, affiliationChanged,
superseded, cessationOfOperation, privilegeWithdrawn and AACompromise.
Revocation is permanent, and a certificate cannot be put on hold.

Revoking a certificate also revokes its predecessors and renewals, unless the
reason is superseded. After a revocation with the reason keyCompromise,
certificate requests for the same key are rejected. After revoking an admin
certificate, the command lists the credentials that the admin created.`,
		Example: `  # Revoke all certificates of a lost laptop.
  holdfast cert revoke vpn --name ann-laptop --reason keyCompromise

  # Revoke one certificate, by its file or its serial number.
  holdfast cert revoke web --cert db/cert.pem
  holdfast cert revoke web 5f0c1e9a7b3d2c41`,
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
				return cmdutil.UsageError(errors.New("specify exactly one of SERIAL, --cert and --name"))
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
				fmt.Fprintln(cmd.OutOrStdout(), "nothing to revoke: every certificate with that name is already revoked or has expired")
			} else if !isBuiltinIssuer(args[0]) {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: relying parties that read a CRL file need the new CRL: holdfast ca crl %s --out FILE\n", args[0])
			}
			return printRemaining(cmd.OutOrStdout(), remaining)
		},
	}
	f := cmd.Flags()
	f.StringVar(&file, "cert", "", "PEM file with the certificate to revoke")
	f.StringVar(&b.CommonName, "name", "", "revoke every certificate with this common name")
	f.StringVar(&b.Reason, "reason", "", "revocation reason (default: unspecified)")
	f.BoolVar(&b.Force, "force", false, "force the revocation even if it removes the last admin or breaks quorum")
	t.flags(cmd)
	return cmd
}
