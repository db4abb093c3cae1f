package consulcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// consulKeyring lists, installs, activates or removes the gossip encryption keys of a running
// cluster.
func consulKeyring(args []string, std streams) error {
	set, c := clientFlags("keyring")
	install := set.String("install", "", "install a new encryption key on all agents")
	use := set.String("use", "", "set the primary encryption key; the key must already be installed")
	remove := set.String("remove", "", "remove this key, which must not be the primary key")
	list := set.Bool("list", false, "list the installed keys and the number of agents that have each key")
	primary := set.Bool("list-primary", false, "list the primary keys")
	if err := parse(set, args, std, "keyring [flags]", 0, 0); err != nil {
		return err
	}
	given := 0
	for _, is := range []bool{*install != "", *use != "", *remove != "", *list, *primary} {
		if is {
			given++
		}
	}
	if given != 1 {
		return errors.New("exactly one of -install, -use, -remove, -list and -list-primary must be given")
	}
	change := func(method, what, key string) error {
		fmt.Fprintln(std.out, "==> "+what)
		body, err := c.call(method, "/v1/operator/keyring", nil, struct{ Key string }{key})
		var r consultypes.GossipKeys
		if err == nil && len(body) > 0 {
			err = json.Unmarshal(body, &r)
		}
		for _, node := range slices.Sorted(maps.Keys(r.Messages)) {
			fmt.Fprintf(std.err, "WARNING: node %q: %s\n", node, r.Messages[node])
		}
		return err
	}
	switch {
	case *install != "":
		return change(http.MethodPost, "Installing new gossip encryption key...", *install)
	case *use != "":
		return change(http.MethodPut, "Changing primary gossip encryption key...", *use)
	case *remove != "":
		return change(http.MethodDelete, "Removing gossip encryption key...", *remove)
	}

	if err := cmdutil.MakePrivate(std.out); err != nil {
		return err
	}
	fmt.Fprintln(std.out, "==> Gathering installed encryption keys...")
	var rings []consultypes.GossipKeys
	if err := c.getJSON("/v1/operator/keyring", &rings); err != nil {
		return err
	}
	for _, r := range rings {
		pool, keys := r.Datacenter+" (LAN)", r.Keys
		if r.WAN {
			pool = "WAN"
		}
		if *primary {
			keys = r.PrimaryKeys
		}
		fmt.Fprintf(std.out, "\n%s:\n", pool)
		for _, node := range slices.Sorted(maps.Keys(r.Messages)) {
			fmt.Fprintf(std.out, "  %s: %s\n", node, r.Messages[node])
		}
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			fmt.Fprintf(std.out, "  %s [%d/%d]\n", key, keys[key], r.NumNodes)
		}
	}
	return nil
}
