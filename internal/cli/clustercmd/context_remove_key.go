package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newContextRemoveKey() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "remove-key", Short: "Remove the admin key from this member's disk", Args: cobra.NoArgs,
		Long: `Remove the unencrypted admin key that the member on this host has written for
its client context. While that key exists, a copy of the disk can administer the
cluster. Run the command on each member's host, as root or as the member's user.

The request goes through the member's admin socket, so nothing changes unless
the socket works. The member revokes the certificate and its renewals, switches
the context to the socket, and deletes the key. It does not write a new key at
its next start. The command requires a quorum, and it is safe to repeat.

Programs and standbys that use the context's files, or copies of them, stop
working. First give them their own certificates with "holdfast access add".`,
		Example: `  holdfast context remove-key
  holdfast context remove-key --endpoints unix://` + contexts.ServiceSocket,
		RunE: func(cmd *cobra.Command, _ []string) error {
			socket, err := findAdminSocket(cmd.Context(), &t)
			if err != nil {
				return err
			}
			local, err := t.ClientFor(contexts.Context{Endpoints: []string{socket}})
			if err != nil {
				return err
			}
			removal, err := api.RemoveHostKeys.Call(cmd.Context(), local, api.None{})
			if err != nil {
				if fault.From(err).Kind == fault.Unavailable {
					return fmt.Errorf("the removal is not confirmed, so repeat the command: %w", err)
				}
				return err
			}
			return cmdutil.PrintResult(cmd, removal, "%s", keyRemovalText(removal))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

// findAdminSocket returns the endpoint of the admin socket of the member on this host.
func findAdminSocket(ctx context.Context, t *cmdutil.Target) (string, error) {
	const hint = "nothing was changed. Run the command on the host of a running member, with the --endpoints unix://PATH that `holdfast status` shows for that member"
	c, err := t.Resolve()
	switch {
	case err != nil:
		return "", err
	case len(c.Sockets()) > 0:
		return cmdutil.LiveSocket(ctx, c.Sockets())
	case len(c.Endpoints) == 0:
		return "", cmdutil.WithHint(errors.New("no member to connect to"), hint)
	}
	c.Endpoints = c.Endpoints[:1] // the others are members on other hosts
	ask := func(c contexts.Context) (s admintypes.Status, err error) {
		member, err := t.ClientFor(c)
		if err == nil {
			s, err = member.Status(ctx)
		}
		return s, err
	}
	s, err := ask(c)
	if err != nil {
		return "", cmdutil.WithHint(fmt.Errorf("cannot ask the member for its admin socket: %v", err), hint)
	}
	if s.AdminSocket == "" {
		return "", cmdutil.WithHint(fmt.Errorf("member %s has no admin socket", cmdutil.Printable(s.Name)), "nothing was changed. Restart the member with this release, and without --admin-socket off")
	}
	socket := contexts.SocketScheme + s.AdminSocket
	local, err := ask(contexts.Context{Endpoints: []string{socket}})
	if err == nil && (local.Cluster != s.Cluster || local.Member != s.Member) {
		err = errors.New("another member is listening on it")
	}
	if err != nil {
		return "", cmdutil.WithHint(fmt.Errorf("the admin socket of member %s does not work from here: %v", cmdutil.Printable(s.Name), err), hint)
	}
	return socket, nil
}

func keyRemovalText(r admintypes.KeyRemoval) string {
	var b strings.Builder
	for _, serial := range r.Revoked {
		fmt.Fprintf(&b, "revoked admin certificate %s\n", cmdutil.Printable(serial))
	}
	for _, file := range r.Deleted {
		fmt.Fprintf(&b, "deleted %s\n", cmdutil.Printable(file))
	}
	if len(r.Deleted) == 0 {
		b.WriteString("there was no admin key to delete\n")
	}
	fmt.Fprintf(&b, "context %s uses the admin socket %s, and the member writes no new key\n", cmdutil.Printable(r.Cluster), cmdutil.Printable(r.Socket))
	for _, note := range r.Notes {
		fmt.Fprintf(&b, "note: %s\n", cmdutil.Printable(note))
	}
	return b.String()
}
