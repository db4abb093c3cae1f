package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/policy"
)

// NewAccess returns the command `holdfast access`.
func NewAccess() *cobra.Command {
	cmd := &cobra.Command{
		Use: "access", Short: "Give people and programs access, and check their permissions",
		Long: `Give a person or program a name, permissions and credentials in one step. List
everyone who has access, check a permission, and remove access again.

"holdfast access remove" ends a person's or program's access to the cluster.
Other commands end the access of:

  one certificate                   holdfast cert revoke
  one token, grant or ACME account  holdfast credential revoke
  a standby or a backup recipient   holdfast credential revoke
  a member                          holdfast member remove
  the admin key on a member's disk  holdfast context remove-key
  a key that unlocks a member       holdfast seal slots remove
  an agent of Consul servers        holdfast consul tls host revoke
  a token of Consul servers         holdfast consul acl token delete
  a copy of the cluster's keys      holdfast rotate --all`,
		Example: `  holdfast access add web --etcd-rw /web/ --out web
  holdfast access check web write /web/color
  holdfast access remove web`,
	}
	cmd.AddCommand(newAdd(), newList(), newShow(), newRemove(), newCheck(), newRoles())
	cmdutil.Suggest(cmd, "create grant", "access add")
	cmdutil.Suggest(cmd, "update edit", "access add --update")
	cmdutil.Suggest(cmd, "delete del rm disable deny block end offboard", "access remove")
	cmdutil.Suggest(cmd, "revoke", "access remove", "cert revoke", "credential revoke")
	return cmd
}

// addCommonFlags defines the connection and output flags.
func addCommonFlags(cmd *cobra.Command, t *cmdutil.Target) {
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.AddResultFlag(cmd)
}

func addKindFlag(cmd *cobra.Command, kind *string) {
	cmd.Flags().StringVar(kind, "kind", "", "kind of the identity, as shown by \"holdfast access list\"; required if several identities have the name")
}

var errNoName = cmdutil.UsageError(errors.New("the name is empty"))

// unenforced is printed under `holdfast etcd` while user authentication is disabled.
const unenforced = "note: user authentication is disabled, so every client has all permissions; nothing is enforced until you run `etcdctl auth enable`"

// removal is the result of `holdfast access remove`.
type removal struct {
	admintypes.AccessRemoved
	// Remaining lists the credentials that the identity created for others, which are still valid,
	// and the export targets that it has or may have added.
	Remaining []pkitypes.Credential `json:"remaining,omitempty"`
	Unlisted  []string              `json:"unlistedMembers,omitempty"` // see pkitypes.CredentialPage
	// Certificates counts, for each named CA, the valid or renewable certificates that still have
	// the identity's name.
	Certificates map[string]int `json:"remainingCertificates,omitempty"`
}

func newRemove() *cobra.Command {
	var t cmdutil.Target
	var r admintypes.AccessRemove
	cmd := &cobra.Command{
		Use: "remove NAME", Short: "End a person's or program's access to the cluster", Args: cobra.ExactArgs(1),
		Long: `Revoke all certificates of an identity and their renewals, which closes its
connections and ends its watches. Also revoke its tokens, all grants to its name
and the certificates that it obtained with them, and delete its etcd user and
its permissions. Adding the name again makes none of these credentials valid.

If the command is interrupted, run it again. The last admin cannot be removed.
Credentials that an admin or CA operator created for others remain valid, and
so do the backup recipients and other export targets that an admin added. The
command lists them. Other certificates of named CAs also remain valid. The
command counts those with the identity's name, and prints how to revoke them.`,
		Example: `  holdfast access remove web
  holdfast access remove ann --kind admin`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if r.Name = args[0]; r.Name == "" {
				return errNoName
			}
			var done removal
			for first := true; first || r.From != ""; first = false {
				page, err := api.RemoveAccess.Call(cmd.Context(), &t, r)
				if err != nil {
					return err
				}
				r.Kind, r.From = page.Kind, page.Next
				page.Revoked, page.Grants = append(done.Revoked, page.Revoked...), append(done.Grants, page.Grants...)
				page.JoinTokens = append(done.JoinTokens, page.JoinTokens...)
				done.AccessRemoved = page
			}
			if done.Revoked == nil {
				done.Revoked = []pkitypes.Revoked{}
			}
			done.findRemaining(cmd, &t)
			done.countCertificates(cmd, &t)
			if err := done.print(cmd); err != nil {
				return err
			}
			return cmdutil.CheckNotFailedOver(cmd.Context(), &t)
		},
	}
	addKindFlag(cmd, &r.Kind)
	cmd.Flags().BoolVar(&r.Unrecorded, "unrecorded", false, "remove the name even if a recovery has lost its records")
	addCommonFlags(cmd, &t)
	return cmd
}

// findRemaining lists the credentials that the identity created. The removal has already succeeded,
// so a failure only prints a note.
func (r *removal) findRemaining(cmd *cobra.Command, t *cmdutil.Target) {
	if r.Kind != admintypes.KindUser && r.Kind != policy.AdminRole.String() && !slices.Contains(r.Roles, policy.CAOperatorRole.String()) {
		return
	}
	query := pkitypes.CredentialQuery{By: r.Name, Unattributed: !slices.Contains(r.Roles, policy.CAOperatorRole.String())}
	found, err := cmdutil.ListCredentials(cmd.Context(), t, query)
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: credentials that this identity created remain valid, but could not be listed; run `holdfast credential list --by %s`\n", shell.Quote(r.Name))
	}
	r.Remaining, r.Unlisted = found.Credentials, found.Unlisted
	cmdutil.NoteUnlisted(cmd.ErrOrStderr(), cmdutil.HostExportTargets, r.Unlisted)
}

// countCertificates sets r.Certificates. As in findRemaining, a failure only prints a note. It
// holds one page at a time, because a CA can have millions of certificates.
func (r *removal) countCertificates(cmd *cobra.Command, t *cmdutil.Target) {
	counts := map[string]int{}
	query := pkitypes.CredentialQuery{Kind: "certificate"}
	for first := true; first || query.From != ""; first = false {
		page, err := api.ListCredentials.Call(cmd.Context(), t, query)
		if r.Kind == admintypes.KindUser && errors.Is(err, pkitypes.ErrBadRequest) {
			return // `holdfast etcd` has no CAs
		}
		if err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "note: any certificates of named CAs with this name remain valid, but could not be counted; run `holdfast cert list --name %s`\n", shell.Quote(r.Name))
			return
		}
		for _, c := range page.Credentials {
			if c.Subject == r.Name {
				counts[c.Authority]++
			}
		}
		query.From = page.Next
	}
	r.Certificates = counts
}

func (r *removal) print(cmd *cobra.Command) error {
	var b strings.Builder
	for _, c := range r.Revoked {
		if c.Expired {
			fmt.Fprintf(&b, "blocked the renewal of the expired certificate %s\n", c.Serial)
		} else {
			fmt.Fprintf(&b, "revoked the certificate %s of %s\n", c.Serial, cell(c.Subject))
		}
	}
	for _, id := range r.Grants {
		fmt.Fprintf(&b, "revoked the grant %s\n", id)
	}
	for _, id := range r.JoinTokens {
		fmt.Fprintf(&b, "revoked the join token %s\n", id)
	}
	for _, id := range r.ConsulTokens {
		fmt.Fprintf(&b, "revoked %s\n", cell(id))
	}
	if r.User {
		fmt.Fprintf(&b, "deleted the etcd user %s\n", cell(r.Name))
	}
	switch {
	case r.Unrecorded && r.Name == "admin" && cmp.Or(r.Kind, "admin") == "admin": // the name of all hosts' admin certificates
		b.WriteString("members refuse the unrecorded certificates of admin; its recorded certificates remain valid, so revoke any that the holder has (see: holdfast cert list admin)\n")
	case r.Unrecorded:
		fmt.Fprintf(&b, "members refuse the unrecorded certificates of %s; no identity was removed, so check the spelling\n", cell(r.Name))
	default:
		fmt.Fprintf(&b, "removed %s (%s)\n", cell(r.Name), r.Kind)
	}
	if len(r.Certificates) > 0 {
		fmt.Fprintf(&b, "\ncertificates of named CAs with the name %s remain valid or renewable:\n", cell(r.Name))
	}
	for _, ca := range slices.Sorted(maps.Keys(r.Certificates)) {
		fmt.Fprintf(&b, "  %d from %s; to revoke, run: holdfast cert revoke %[2]s --name %s\n", r.Certificates[ca], cell(ca), cell(shell.Quote(r.Name)))
	}
	created := slices.DeleteFunc(slices.Clone(r.Remaining), func(c pkitypes.Credential) bool { return c.Removal != "" })
	if len(created) > 0 {
		fmt.Fprintf(&b, "\n%s created these credentials, which remain valid (holdfast credential revoke ID):\n", cell(r.Name))
	}
	for _, c := range created {
		fmt.Fprintf(&b, "  %s  %s\n", cell(c.ID), cell(c.Subject))
	}
	cmdutil.PrintExportTargets(&b, r.Remaining)
	if slices.Contains(r.Roles, policy.StandbyRole.String()) {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: a standby keeps its copy of the data and of all keys; if its host is not trusted, run `holdfast rotate --all`")
	} else if r.Kind == policy.AdminRole.String() {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: an admin can have copied all keys with a backup; if this admin is not trusted, remove the credentials that it added, and then run `holdfast rotate --all --code-out FILE`")
	} else if r.Kind == policy.AgentRole.String() {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: the host still knows the gossip key; to exclude it from gossip, run `holdfast rotate gossip`")
	}
	if r.Unenforced {
		fmt.Fprintln(cmd.ErrOrStderr(), unenforced)
	}
	return cmdutil.PrintResult(cmd, r, "%s", &b)
}

func newCheck() *cobra.Command {
	var t cmdutil.Target
	var r admintypes.AccessCheck
	cmd := &cobra.Command{
		Use: "check NAME VERB RESOURCE", Short: "Check a permission and show the rule that decides", Args: cobra.ExactArgs(3),
		Long: `Ask a member whether an identity or etcd user has a permission. The member makes
the same decision as for a real request, and names the deciding rule, role or
default. The exit code is 0 if the request is allowed, and otherwise 1.
A request is also denied if the identity has no valid credential, or if it
writes to a read-only cluster or to a prefix whose quota is used up.

The verb is read or write, and the resource has one of these forms:

  KEY or etcd:KEY              an etcd key
  consul-kv:KEY                a Consul KV entry, which also has the verb list
  service:NAME, node:NAME      an entry of the Consul catalog
  session:NODE, agent:NODE     the sessions or the agent of a node
  event:NAME                   a Consul user event
  acl:, keyring:, operator:    Consul's resources that have no names

If a key begins like one of these forms, name its type, as in etcd:session:1.
The verb do checks an administrative action, such as backup-take.

On a Consul server, NAME is the accessor ID of an ACL token, and KEY by itself
is a Consul KV entry.`,
		Example: `  holdfast access check web write /web/color
  holdfast access check web read consul-kv:config/ --prefix
  holdfast access check nightly do backup-take`,
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name, r.Verb, r.Resource = args[0], args[1], args[2]
			d, err := api.CheckAccess.Call(cmd.Context(), &t, r)
			if err != nil {
				return err
			}
			format := "allowed: %s may %s\nreason: %s\n"
			if !d.Allowed {
				format = "denied: %s may not %s\nreason: %s\n"
			}
			if err := cmdutil.PrintResult(cmd, d, format, cell(r.Name), d.Permission, cmdutil.Printable(d.Reason)); err != nil || d.Allowed {
				return err
			}
			return cmdutil.ExitCode(1)
		},
	}
	cmd.Flags().BoolVar(&r.Prefix, "prefix", false, "check all keys or names that begin with the given one")
	addKindFlag(cmd, &r.Kind)
	addCommonFlags(cmd, &t)
	return cmd
}
