package consulcmd

import (
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/consul/agenttls"
)

// revokeHost revokes one agent, or all agents that obtained their certificates with a token.
func revokeHost(args []string, std streams) error {
	set, c := clientFlags("tls host revoke")
	accessor := set.String("accessor-id", "", "revoke the agents that obtained certificates with this ACL token")
	if err := parse(set, args, std, "tls host revoke [flags] NODE | -accessor-id ID", 0, 1); err != nil {
		return err
	}
	if (*accessor == "") == (set.NArg() == 0) {
		return cmdutil.WithHint(errors.New("expected either a node name or -accessor-id"), "`holdfast consul tls host list` shows the agents and their tokens")
	}
	status, err := c.agentTLS(agenttls.Command{Verb: agenttls.Revoke, Node: set.Arg(0), Token: *accessor})
	if err != nil {
		return err
	}
	for _, h := range status.Hosts {
		if h.Revoked {
			fmt.Fprintf(std.out, "Revoked the node %s.\n", h.Node)
		} else {
			fmt.Fprintf(std.err, "WARNING: %s was not revoked, because its token was not recorded; if in doubt, revoke it by name.\n", h.Node)
		}
	}
	_, err = fmt.Fprintln(std.out, revokedText(status))
	return err
}
