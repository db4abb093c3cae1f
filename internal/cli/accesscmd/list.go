package accesscmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/policy"
)

// cell formats a name for a terminal.
func cell(name string) string { return cmp.Or(cmdutil.Printable(name), "-") }

func date(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format("2006-01-02 15:04")
}

func newList() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "list", Short: "List everyone who has access", Args: cobra.NoArgs,
		Long: `List the subjects that "holdfast access add" created, all other holders of
admin, client, agent and KMS certificates, the standbys, etcd's users, and the
admin group of each member. Identities that can obtain all permissions are
marked as equivalent to admin.

Join tokens and join secrets are also equivalent to admin.
"holdfast credential list" shows them.`,
		Example: "  holdfast access list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return list(cmd, &t, "", printTable)
		},
	}
	addCommonFlags(cmd, &t)
	return cmd
}

func newShow() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "show NAME", Short: "Show the permissions and credentials of a name", Args: cobra.ExactArgs(1),
		Long: `Show the permissions, certificates, grants and etcd user of each identity that
has the name. Certificates from different issuers are different identities, even
if they have the same name.`,
		Example: "  holdfast access show web",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "" {
				return errNoName
			}
			return list(cmd, &t, args[0], printDetails)
		},
	}
	addCommonFlags(cmd, &t)
	return cmd
}

func list(cmd *cobra.Command, t *cmdutil.Target, name string, printText func(*cmdutil.Table, *admintypes.AccessList)) error {
	l, err := api.ListAccess.Call(cmd.Context(), t, api.AccessQuery{Name: name})
	if err != nil {
		return err
	}
	if l.Mode == string(config.ModeEtcd) && !l.AuthEnabled {
		fmt.Fprintln(cmd.ErrOrStderr(), unenforced)
	}
	cmdutil.NoteUnlisted(cmd.ErrOrStderr(), "admin groups", l.Unlisted)
	if cmdutil.WantsJSON(cmd) {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), l)
	}
	w := cmdutil.NewTable(cmd.OutOrStdout())
	printText(w, &l)
	return w.Flush()
}

func printTable(w *cmdutil.Table, l *admintypes.AccessList) {
	const shown = 3
	w.Printf("NAME\tKIND\tCERTIFICATES\tEXPIRES (UTC)\tPERMISSIONS\n")
	for _, i := range l.Identities {
		lines := i.Lines()
		if i.User != nil {
			for _, role := range i.User.Roles {
				lines = append(lines, "etcd role "+cell(role.Name)+inactive(l))
			}
		}
		if more := len(lines) - shown; more > 0 {
			lines = append(lines[:shown], fmt.Sprintf("and %d more", more))
		}
		w.Printf("%s\t%s\t%d\t%s\t%s%s\n", cell(i.Name), i.Kind, i.Certificates, date(i.Expires), cmp.Or(strings.Join(lines, "; "), "none"), adminLabel(i.EquivalentToAdmin))
	}
	for _, g := range l.AdminGroups {
		w.Printf("%s\tgroup\t-\t-\tadmin group on the host of member %s%s\n", g.Group, g.Member, adminLabel(true))
	}
}

// inactive returns a label for etcd roles that grant nothing yet.
func inactive(l *admintypes.AccessList) string {
	if l.Mode == string(config.ModeServer) && !l.AuthEnabled {
		return " (inactive until auth enable)"
	}
	return ""
}

func adminLabel(equivalent bool) string {
	if equivalent {
		return " (equivalent to admin)"
	}
	return ""
}

func printDetails(w *cmdutil.Table, l *admintypes.AccessList) {
	for n, i := range l.Identities {
		if n > 0 {
			w.Row()
		}
		w.Printf("%s, %s%s\n", cell(i.Name), i.Kind, adminLabel(i.EquivalentToAdmin))
		addSection(w, "permissions", i.Lines())
		if u := i.User; u != nil {
			lines := []string{"has no password"}
			if u.Password {
				lines[0] = "has a password"
			}
			for _, role := range u.Roles {
				lines = append(lines, "role "+cell(role.Name)+inactive(l))
				for _, rule := range role.Rules {
					lines = append(lines, "  "+rule.String())
				}
			}
			addSection(w, "etcd user", lines)
		}
		if len(i.Credentials) > 0 {
			w.Row("credentials (times in UTC):")
		}
		for _, c := range i.Credentials {
			w.Printf("  %s\texpires %s\tlast used %s\n", c.ID, date(c.Expires), date(c.LastUsed))
		}
		if len(i.Standbys) > 0 {
			w.Printf("a standby holds a copy of all data and keys\n")
		}
	}
}

func addSection(w *cmdutil.Table, title string, lines []string) {
	if len(lines) > 0 {
		w.Printf("%s:\n", title)
	}
	for _, line := range lines {
		w.Printf("  %s\n", line)
	}
}

func printSection(w io.Writer, title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "%s:\n  %s\n", title, strings.Join(lines, "\n  "))
	}
}

func newRoles() *cobra.Command {
	type role struct {
		Name              string `json:"name"`
		Summary           string `json:"summary"`
		EquivalentToAdmin bool   `json:"equivalentToAdmin"`
	}
	cmd := &cobra.Command{
		Use: "roles", Short: "List the built-in roles", Args: cobra.NoArgs,
		Long: `List the roles that "holdfast access add --role" accepts. The roles operator,
auditor, backup, ca-operator, kube-apiserver and maintainer can be combined with
each other and with rules for keys and services. Each of the other roles has its
own issuer, and cannot be combined with other permissions.`,
		Example: "  holdfast access roles",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []role
			var text strings.Builder
			for _, r := range policy.BuiltinRoles() {
				all = append(all, role{r.String(), r.Summary(), r.EquivalentToAdmin()})
				fmt.Fprintf(&text, "%-12s %s\n", r, r.Summary())
			}
			return cmdutil.PrintResult(cmd, all, "%s", &text)
		},
	}
	cmdutil.AddResultFlag(cmd)
	return cmd
}
