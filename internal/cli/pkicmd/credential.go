package pkicmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// NewCredential returns the command `holdfast credential`.
func NewCredential() *cobra.Command {
	cmd := &cobra.Command{
		Use: "credential", Short: "List and revoke certificates, tokens and other credentials",
		Long: `List and revoke credentials: certificates, join tokens, grants, cfssl keys, ACME
accounts and their keys, KMS identities, and the export targets through which
data leaves the cluster, such as backup recipients and standbys.`,
		Example: `  holdfast credential list
  holdfast credential revoke join-token/5f0c1e9a7b3d2c41`,
	}
	cmd.AddCommand(newCredentialList(), newCredentialRevoke())
	cmdutil.Suggest(cmd, "delete remove rm", "credential revoke")
	cmdutil.Suggest(cmd, "show get", "credential list")
	cmdutil.Suggest(cmd, "create add", "access add")
	return cmd
}

func newCredentialList() *cobra.Command {
	var t authorityTarget
	var kind, by string
	cmd := &cobra.Command{
		Use: "list", Short: "List the credentials that currently grant access", Args: cobra.NoArgs,
		Long: `List the credentials that currently grant access, with their creator and time of
last use, which can be up to 11 minutes out of date.

The list has everything that can obtain or renew a certificate. An expired
certificate is listed as long as it can be renewed. A grant stands for its
certificates, and an expired or exhausted grant is listed with "renewals only"
as long as they can be renewed. --kind certificate lists all valid or renewable
certificates of named CAs.

The kinds are:

  admin, client, agent, kms   certificates of the cluster's built-in issuers
  certificate                 certificates of named CAs
  join-token, join-secret
  request-token, client-grant, cfssl-key, oidc-grant
  acme-account, acme-key, consul-token

Data leaves the cluster through these kinds, which are called export targets:

  backup-recipient, backup-destination, backup-recovery-code, standby
  key-slot, audit-destination, ca-export

"holdfast etcd" and Consul servers have only the first four of these kinds.`,
		Example: `  holdfast credential list
  holdfast credential list --kind acme-account
  holdfast credential list --by ann`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return listCredentials(cmd, &t, pkitypes.CredentialQuery{Kind: kind, By: by})
		},
	}
	cmd.Flags().StringVar(&kind, "kind", "", "list only credentials of this kind")
	cmd.Flags().StringVar(&by, "by", "", "list only credentials created by this user")
	t.flags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

// NewTokenList returns the command `holdfast token list`.
func NewTokenList() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "list", Short: "List the join tokens that can still admit a member", Args: cobra.NoArgs,
		Example: `  holdfast token list
  holdfast credential revoke join-token/5f0c1e9a7b3d2c41`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return listCredentials(cmd, &t, pkitypes.CredentialQuery{Kind: "join-token"})
		},
	}
	t.flags(cmd)
	return cmd
}

func listCredentials(cmd *cobra.Command, t *authorityTarget, q pkitypes.CredentialQuery) error {
	found, err := cmdutil.ListCredentials(cmd.Context(), &t.Target, q)
	list := found.Credentials
	cmdutil.NoteUnlisted(cmd.ErrOrStderr(), cmdutil.HostExportTargets, found.Unlisted)
	switch {
	case err != nil:
		return err
	case t.output == "json":
		return cmdutil.PrintJSON(cmd.OutOrStdout(), list)
	case len(list) == 0:
		fmt.Fprintln(cmd.OutOrStdout(), "no matching credentials")
		return nil
	}
	return printCredentials(cmd.OutOrStdout(), list)
}

func printCredentials(w io.Writer, list []pkitypes.Credential) error {
	date := func(t time.Time) string {
		if t.IsZero() {
			return "-"
		}
		return t.UTC().Format("2006-01-02 15:04")
	}
	tw := cmdutil.NewTable(w)
	tw.Printf("ID\tKIND\tSUBJECT\tCREATED BY\tEXPIRES (UTC)\tLAST USED (UTC)\n")
	for _, c := range list {
		by := c.By
		if c.Via == "host" && c.Member != "" {
			by = "member " + c.Member
		}
		expires := date(c.Expires)
		if c.RenewalsOnly {
			expires = "renewals only"
		}
		tw.Printf("%s\t%s\t%s\t%s\t%s\t%s\n", cell(c.ID), c.Kind, cell(c.Subject), cell(by), expires, date(c.LastUsed))
	}
	return tw.Flush()
}

// cell formats name as a table cell for a terminal. A name with unprintable characters is quoted.
func cell(name string) string { return cmp.Or(cmdutil.Printable(name), "-") }

// revocation holds the flags and the result of `holdfast credential revoke`.
type revocation struct {
	t            authorityTarget
	reason       string
	force        bool
	certificates bool

	ID      string             `json:"id"`
	Revoked []pkitypes.Revoked `json:"revoked"`
	// Remaining lists the credentials that a revoked admin created and that are still valid.
	Remaining []pkitypes.Credential `json:"remaining,omitempty"`
}

func newCredentialRevoke() *cobra.Command {
	r := revocation{Revoked: []pkitypes.Revoked{}}
	cmd := &cobra.Command{
		Use: "revoke ID", Short: "Revoke a credential", Args: cobra.ExactArgs(1),
		PostRunE: r.t.checkRevocation,
		Long: `Revoke a credential by ID, as shown by "holdfast credential list". Revoking a
certificate also revokes its predecessors and renewals, and closes all
connections that use those certificates. Revoking a standby revokes its admin
certificate. Revoking a backup recipient removes it from the schedule. For other
export targets, the command fails and names the command that replaces or removes
them.

Certificates obtained with a revoked grant or ACME account can no longer be
renewed. These certificates remain valid until they expire. Use --certificates
to also revoke the certificates.`,
		Example: `  holdfast credential revoke join-token/5f0c1e9a7b3d2c41
  holdfast credential revoke grant/93b1d07c55e2a6f1 --certificates`,
		RunE: func(cmd *cobra.Command, args []string) error {
			r.ID = args[0]
			effect, err := r.run(cmd)
			if err != nil {
				return err
			}
			w := cmd.OutOrStdout()
			if r.t.output == "json" {
				return cmdutil.PrintJSON(w, r)
			}
			printRevoked(w, r.Revoked)
			if effect != "" {
				fmt.Fprintf(w, "revoked %s: %s\n", cell(r.ID), effect)
			}
			return printRemaining(w, r.Remaining)
		},
	}
	f := cmd.Flags()
	f.StringVar(&r.reason, "reason", "", "revocation reason in the CRL, such as keyCompromise (default: unspecified)")
	f.BoolVar(&r.certificates, "certificates", false, "also revoke all certificates issued to the grant or ACME account")
	f.BoolVar(&r.force, "force", false, "revoke even the last admin certificate, or a certificate that the quorum needs")
	r.t.flags(cmd)
	r.t.AddUserFlag(cmd)
	return cmd
}

// run revokes the credential. The result describes any effect other than the revocations in
// r.Revoked.
func (r *revocation) run(cmd *cobra.Command) (effect string, err error) {
	ctx, t := cmd.Context(), &r.t.Target
	if _, err := certs.ParseReason(r.reason); err != nil {
		return "", err
	}
	kind, rest, _ := strings.Cut(r.ID, "/")
	obtains, isCertificate := kind == "grant" || kind == "acme-account", kind == "certificate" || kind == "standby"
	effect = map[string]string{
		"grant": "it can no longer obtain or renew certificates", "acme-account": "it can no longer order certificates",
		"join-token": "it can no longer be used to join the cluster", "acme-key": "it can no longer be used to create an account",
		pkitypes.KindBackupRecipient: "new backups are not encrypted for it; it still decrypts earlier backups and the keys that they contain",
		pkitypes.KindJoinSecret:      "it no longer admits members; to replace it, " + rotateJoinStep,
		admintypes.KindConsulToken:   "the servers no longer accept it",
	}[kind]
	switch {
	case effect == "" && !isCertificate && slices.Contains(pkitypes.ExportTargetKinds(), kind):
		return "", r.explainExportTarget(ctx, kind)
	case rest == "" || effect == "" && !isCertificate:
		return "", cmdutil.UsageError(fmt.Errorf("%q is not a credential ID; see `holdfast credential list`", r.ID))
	case r.certificates && !obtains:
		return "", cmdutil.UsageError(errors.New("--certificates applies only to a grant or an ACME account"))
	case r.force && !isCertificate:
		return "", cmdutil.UsageError(errors.New("--force applies only to a certificate or a standby"))
	case r.reason != "" && !isCertificate && !r.certificates:
		return "", cmdutil.UsageError(errors.New("--reason applies only to certificates; omit it, or add --certificates for a grant or an ACME account"))
	case obtains && !r.certificates:
		effect += "; --certificates also revokes its existing certificates"
	}
	switch kind {
	case "certificate":
		name, serial, _ := strings.Cut(rest, "/")
		return "", r.certificate(cmd, name, serial)
	case "standby":
		return "it no longer follows the cluster; its copy of the data remains on its host", r.standby(cmd, rest)
	case "grant":
		_, r.Revoked, err = revokeGrant(ctx, t, rest, r.certificates, r.reason)
		return effect, err
	}
	b := admintypes.RevokeCredentialBody{ID: r.ID, Certificates: r.certificates, Reason: r.reason}
	for more := true; more; more = b.From != "" {
		page, err := api.RevokeCredential.Call(ctx, t, b)
		if err != nil {
			return "", err
		}
		b.From, r.Revoked = page.Next, append(r.Revoked, page.Revoked...)
	}
	return effect, nil
}

// explainExportTarget returns the error for an export target that needs a replacement or a step on a host.
func (r *revocation) explainExportTarget(ctx context.Context, kind string) error {
	found, err := cmdutil.ListCredentials(ctx, &r.t.Target, pkitypes.CredentialQuery{Kind: kind})
	if err != nil {
		return err
	}
	for _, c := range found.Credentials {
		if c.ID == r.ID {
			return cmdutil.WithHint(fmt.Errorf("this command cannot remove %s", cell(r.ID)), cell(c.Removal))
		}
	}
	return cmdutil.WithHint(fmt.Errorf("credential %q not found", r.ID), "see: holdfast credential list --kind "+kind)
}

func (r *revocation) certificate(cmd *cobra.Command, name, serial string) error {
	answer, err := revokeCertificates(cmd.Context(), &r.t.Target, name, admintypes.RevokeBody{Serial: serial, Reason: r.reason, Force: r.force})
	if err != nil {
		return err
	}
	r.Revoked, r.Remaining = answer.Revoked, createdByRevoked(cmd, &r.t.Target, name, answer.Revoked)
	return nil
}

func (r *revocation) standby(cmd *cobra.Command, name string) error {
	found, err := cmdutil.ListCredentials(cmd.Context(), &r.t.Target, pkitypes.CredentialQuery{Kind: "standby"})
	if err != nil {
		return err
	}
	for _, c := range found.Credentials {
		if c.ID != r.ID {
			continue
		}
		if c.Serial == "" {
			return cmdutil.WithHint(errors.New("the standby's certificate is unknown, because the standby has not connected since the upgrade to this release"),
				"find it with `holdfast credential list --kind admin`, revoke it, and run `holdfast standby forget "+shell.Quote(name)+"`")
		}
		if err := r.certificate(cmd, "admin", c.Serial); err != nil {
			return err
		}
		r.Remaining = slices.DeleteFunc(r.Remaining, func(c pkitypes.Credential) bool { return c.ID == r.ID })
		members, err := r.t.Client()
		if err == nil {
			err = members.ForgetStandby(cmd.Context(), name)
		}
		if err != nil {
			return cmdutil.WithHint(fmt.Errorf("the standby's certificate was revoked, but the standby is still listed: %w", err), "run `holdfast standby forget "+shell.Quote(name)+"`")
		}
		return nil
	}
	return cmdutil.WithHint(fmt.Errorf("standby %q not found", name), "to list the standbys, run: holdfast credential list --kind standby")
}

func revokeCertificates(ctx context.Context, t *cmdutil.Target, name string, b admintypes.RevokeBody) (answer admintypes.RevokeAnswer, err error) {
	answer, err = api.Revoke.At(name).Call(ctx, t, b)
	if issuer, _, _ := strings.Cut(name, "."); issuer == "admin" && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)) {
		err = cmdutil.WithHint(err, "if this command revoked its own certificate, the connection was closed before the response arrived; "+
			"another admin can check with `holdfast credential list --kind admin`")
	}
	return answer, err
}

// checkRevocation returns an error if the revocation was made on a cluster that has failed over.
func (t *authorityTarget) checkRevocation(cmd *cobra.Command, _ []string) error {
	return cmdutil.CheckNotFailedOver(cmd.Context(), &t.Target)
}

func printRevoked(w io.Writer, list []pkitypes.Revoked) {
	for _, r := range list {
		switch {
		case r.Expired:
			fmt.Fprintf(w, "blocked the renewal of %s %s, which has expired (%s)\n", r.Serial, cell(r.Subject), r.Reason)
		case r.Presumed:
			fmt.Fprintf(w, "revoked %s %s (%s), which is unrecorded and may be a renewal; if it belongs to another holder, issue a replacement\n", r.Serial, cell(r.Subject), r.Reason)
		case r.Already:
			fmt.Fprintf(w, "revoked %s %s (%s, already revoked at %s UTC)\n", r.Serial, cell(r.Subject), r.Reason, r.At.UTC().Format(time.DateTime))
		default:
			fmt.Fprintf(w, "revoked %s %s (%s)\n", r.Serial, cell(r.Subject), r.Reason)
		}
		if r.KeyBlocked {
			fmt.Fprintln(w, "its key is now blocked, but the CRL keeps the first reason")
		}
		if r.KeyUnknown {
			fmt.Fprintln(w, "the record lacks the certificate, so this command did not block its key; to block the key, run `holdfast cert revoke CA --cert FILE --reason keyCompromise`")
		}
		if r.Unlinked {
			fmt.Fprintln(w, "this certificate is unrecorded, so its predecessors and renewals may remain valid; if its holder must lose all access, start with `holdfast access remove NAME --unrecorded`")
		}
	}
}

// createdByRevoked returns the credentials that the revoked admins created. The revocation has
// already succeeded, and the command may have revoked its own certificate, so a failure only prints
// a note.
func createdByRevoked(cmd *cobra.Command, t *cmdutil.Target, issuer string, revoked []pkitypes.Revoked) []pkitypes.Credential {
	query := pkitypes.CredentialQuery{}
	for _, r := range revoked {
		if name, _, _ := strings.Cut(issuer, "."); name == "admin" && r.Reason != "superseded" {
			query.Admins = append(query.Admins, r.Serial)
		}
	}
	if len(query.Admins) == 0 {
		return nil
	}
	found, err := cmdutil.ListCredentials(cmd.Context(), t, query)
	if err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: credentials created by this admin remain valid, but could not be listed; another admin can run `holdfast credential list --by NAME`")
	}
	cmdutil.NoteUnlisted(cmd.ErrOrStderr(), cmdutil.HostExportTargets, found.Unlisted)
	return found.Credentials
}

func printRemaining(w io.Writer, list []pkitypes.Credential) error {
	cmdutil.PrintExportTargets(w, list)
	list = slices.DeleteFunc(slices.Clone(list), func(c pkitypes.Credential) bool { return c.Removal != "" })
	if len(list) == 0 {
		return nil
	}
	fmt.Fprintln(w, "\nThis admin created the following credentials, which remain valid (holdfast credential revoke ID):")
	return printCredentials(w, list)
}
