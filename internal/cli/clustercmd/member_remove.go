package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/authn"
)

// removeTimeout is the timeout of the request that removes a member.
const removeTimeout = 15 * time.Second

func newMemberRemove() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "remove NAME|ID", Short: "Remove a member from the cluster permanently", Args: cobra.ExactArgs(1),
		Long: `Remove a member from the cluster permanently. The removed member exits if it is
running, and its data directory cannot be used again. The removal is rejected if
it would break quorum.

In a cluster with a join secret, the member stays out until you run
"holdfast member readmit".`,
		Example: `  holdfast member remove node-3
  holdfast member remove 8e9e05c52164694d`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := clusterStatus(cmd, &t)
			if err != nil {
				return err
			}
			if config.Mode(s.Mode) == config.ModeConsul {
				return cmdutil.WithHint(errors.New("this is a cluster of Consul agents"), "run `holdfast consul operator raft remove-peer`")
			}
			m, err := findMember(s.Members, args[0])
			if err != nil {
				return err
			}
			if len(s.Members) == 1 {
				return cmdutil.WithHint(errors.New("cannot remove the member: it is the last member of the cluster"),
					"the last member cannot be removed; to shut down the cluster, stop the member")
			}
			remaining, err := removeMember(cmd.Context(), &t, m, m.ID == s.Member)
			if err != nil {
				return explainRemoval(err)
			}
			result := map[string]any{"cluster": s.Cluster, "id": m.ID, "name": m.Name, "remaining": remaining}
			return cmdutil.PrintResult(cmd, result, "%s", removalText(s, m, remaining))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

// findMember returns the unique member that has the given name or hexadecimal ID. Leading zeros of
// an ID are optional, because etcdctl omits them.
func findMember(members []admintypes.StatusMember, nameOrID string) (admintypes.StatusMember, error) {
	id, notID := strconv.ParseUint(nameOrID, 16, 64)
	found := slices.DeleteFunc(slices.Clone(members), func(m admintypes.StatusMember) bool {
		return (nameOrID == "" || m.Name != nameOrID) && (notID != nil || m.ID != admintypes.HexID(id))
	})
	const hint = "run `holdfast member list` to see the names and IDs"
	switch len(found) {
	case 0:
		return admintypes.StatusMember{}, cmdutil.WithHint(fmt.Errorf("no member has the name or ID %q", nameOrID), hint)
	case 1:
		return found[0], nil
	}
	return admintypes.StatusMember{}, cmdutil.WithHint(fmt.Errorf("%q matches %d members", nameOrID, len(found)), "specify the ID; "+hint)
}

// removeMember calls etcd's MemberRemove, and returns the number of members that remain. queried
// is true if m has answered the command's previous request.
func removeMember(ctx context.Context, t *cmdutil.Target, m admintypes.StatusMember, queried bool) (remaining int, err error) {
	id, err := strconv.ParseUint(m.ID, 16, 64)
	if err != nil {
		return 0, fmt.Errorf("the cluster reports an invalid member ID: %w", err)
	}
	c, err := t.Resolve()
	if err != nil {
		return 0, err
	}
	var own []string // the URLs of m that only this host uses
	if c.Local() && queried && t.WithEnvironment().Endpoints == "" {
		if c, err = t.ResolveNetwork(); err == nil {
			own = c.Endpoints[:1]
		}
	} else if len(c.Network()) == 0 {
		var socket string
		socket, err = t.SocketEndpoint(ctx, c.Endpoints)
		c.Endpoints = []string{socket}
	}
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	// Like the request that found the member, this request ignores HTTPS_PROXY.
	conf := clientv3.Config{Context: ctx, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithNoProxy()}}
	// The removed member may exit before it responds, so prefer the other members.
	conf.Endpoints = slices.DeleteFunc(slices.Clone(c.Endpoints), func(e string) bool { return slices.Contains(m.ClientURLs, e) || slices.Contains(own, e) })
	if len(conf.Endpoints) == 0 {
		conf.Endpoints = c.Endpoints
	}
	if conf.Username, conf.Password, err = t.Login(); err != nil {
		return 0, err
	}
	if strings.HasPrefix(conf.Endpoints[0], "https://") {
		if conf.TLS, err = authn.OutboundConfig(cmdutil.OutboundTLS(c), cmdutil.ClientEnv()); err != nil {
			return 0, err
		}
	}
	client, err := clientv3.New(conf)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	answer, err := client.MemberRemove(ctx, id)
	if err != nil {
		return 0, err
	}
	return len(answer.Members), nil
}

// explainRemoval adds a hint to the error from a failed removal.
func explainRemoval(err error) error {
	hint := "check whether the member was removed: holdfast member list"
	// The etcd protocol identifies these errors by their text, so the text is stable.
	if text := err.Error(); strings.Contains(text, "unhealthy cluster") || strings.Contains(text, "not enough started members") {
		hint = "the remaining members must form a quorum and must have been connected for a few seconds; check the members with `holdfast member list`"
	}
	return cmdutil.WithHint(fmt.Errorf("cannot remove the member: %w", err), hint)
}

// removalText returns a message that names the removed member and lists the next steps.
func removalText(s *admintypes.Status, m admintypes.StatusMember, remaining int) string {
	name := m.ID
	if m.Name != "" {
		name = fmt.Sprintf("%s (%s)", cmdutil.Printable(m.Name), m.ID)
	}
	text := fmt.Sprintf("removed member %s from cluster %s; members left: %d\n", name, s.Cluster, remaining)
	if s.ReadOnly != nil && s.ReadOnly.Successor != "" {
		text += "this cluster has failed over, and its successor still accepts the host's admin certificate; find and revoke it there: holdfast cert list admin\n"
	}
	if s.JoinSecret {
		return text + readmitText(m) +
			"if you no longer trust its host, run `holdfast rotate join-secret --out FILE` and then `holdfast rotate --all`\n"
	}
	text += "the member's data directory cannot be reused; disable its service so that it does not restart\n"
	if config.Mode(s.Mode) != config.ModeServer {
		return text + "to add a replacement: holdfast ctl member add NAME --peer-urls URL\n"
	}
	return text + "to add a replacement: holdfast token create\n" +
		"if you no longer trust its host, rotate the cluster's keys: holdfast rotate --all\n"
}
