package consulcmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func consulOperator(args []string, std streams) error {
	return runGroup("operator", args, std, []consulCommand{
		{"autopilot", "show server health, and manage the Autopilot configuration", consulAutopilot},
		{"raft", "list and remove servers, and transfer leadership", consulRaft},
	})
}

func consulRaft(args []string, std streams) error {
	return runGroup("operator raft", args, std, []consulCommand{
		{"list-peers", "list the Raft peers; -stale works without a leader", consulListPeers},
		{"remove-peer", "remove a server: -address IP:PORT or -id ID", consulRemovePeer},
		{"transfer-leader", "transfer leadership to another server: [-id ID]", consulTransferLeader},
	})
}

func consulListPeers(args []string, std streams) error {
	set, c := clientFlags("operator raft list-peers")
	detailed := set.Bool("detailed", false, "also show how far each server is behind the leader")
	if err := parse(set, args, std, "operator raft list-peers [flags]", 0, 0); err != nil {
		return err
	}
	var raft consultypes.RaftConfiguration
	if err := c.getJSON("/v1/operator/raft/configuration", &raft); err != nil {
		err = fmt.Errorf("getting peers: %w", err)
		if consulclient.StatusOf(err) == http.StatusInternalServerError && !c.Stale {
			return cmdutil.WithHint(err, "use -stale to query a server while the cluster has no leader")
		}
		return err
	}
	slices.SortFunc(raft.Servers, func(a, b consultypes.RaftServer) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.ID, b.ID))
	})
	var newest uint64
	for _, s := range raft.Servers {
		newest = max(newest, s.LastIndex)
	}
	w := cmdutil.NewTable(std.out)
	w.Printf("Node\tID\tAddress\tState\tVoter\tRaftProtocol")
	if *detailed {
		w.Printf("\tCommit Index\tTrails Leader By")
	}
	for _, s := range raft.Servers {
		state, trails := "follower", fmt.Sprintf("%d commits", newest-s.LastIndex)
		if s.Leader {
			state, trails = "leader", "-"
		}
		if c.Stale || s.LastIndex == 0 { // only the leader knows how far a follower trails
			trails = "-"
		}
		w.Printf("\n%s\t%s\t%s\t%s\t%t\t%s", s.Node, s.ID, s.Address, state, s.Voter, s.ProtocolVersion)
		if *detailed {
			w.Printf("\t%d\t%s", s.LastIndex, trails)
		}
	}
	w.Row()
	return w.Flush()
}

func consulRemovePeer(args []string, std streams) error {
	set, c := clientFlags("operator raft remove-peer")
	address := set.String("address", "", "address (IP:PORT) of the server to remove, as shown by list-peers")
	id := set.String("id", "", "ID of the server to remove, as shown by list-peers")
	if err := parse(set, args, std, "operator raft remove-peer -address IP:PORT | -id ID", 0, 0); err != nil {
		return err
	}
	by, name := "address", *address
	switch {
	case *address == "" && *id == "":
		return cmdutil.WithHint(errors.New("an address or id is required for the peer to remove"), "run `consul operator raft list-peers` to see the addresses and IDs")
	case *address != "" && *id != "":
		return errors.New("cannot give both an address and id")
	case *id != "":
		by, name = "id", *id
	}
	if _, err := c.call(http.MethodDelete, "/v1/operator/raft/peer", url.Values{by: {name}}, nil); err != nil {
		return fmt.Errorf("removing peer: %w", err)
	}
	fmt.Fprintf(std.out, "Removed peer with %s %q\n", by, name)
	return nil
}

func consulTransferLeader(args []string, std streams) error {
	set, c := clientFlags("operator raft transfer-leader")
	id := set.String("id", "", "ID of the new leader (default: the most up-to-date follower)")
	if err := parse(set, args, std, "operator raft transfer-leader [-id ID]", 0, 0); err != nil {
		return err
	}
	query := url.Values{}
	if *id != "" {
		query.Set("id", *id)
	}
	if _, err := c.call(http.MethodPost, "/v1/operator/raft/transfer-leader", query, nil); err != nil {
		return fmt.Errorf("failed to transfer leadership: %w", err)
	}
	fmt.Fprintln(std.out, "Success")
	return nil
}
