package consulcmd

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func memberStatus(m consultypes.Member) string {
	if names := []string{"none", "alive", "leaving", "left", "failed"}; m.Status >= 0 && m.Status < len(names) {
		return names[m.Status]
	}
	return "unknown"
}

// consulMembers lists the members of the gossip pool. As in Consul, the exit code is 2 if no member
// matches.
func consulMembers(args []string, std streams) error {
	set, c := clientFlags("members")
	detailed := set.Bool("detailed", false, "show all tags")
	wan := set.Bool("wan", false, "list the servers in the WAN pool as NODE.DATACENTER; requires a server agent")
	pattern := set.String("status", "", "list only members whose status matches this regular expression")
	q := url.Values{}
	queryFlag(set, q, "filter", "filter the results with this `expression`")
	queryFlag(set, q, "segment", "network `segment` to list; Holdfast supports only the default segment")
	if err := parse(set, args, std, "members [flags]", 0, 0); err != nil {
		return err
	}
	status, err := regexp.Compile(*pattern)
	if err != nil {
		return fmt.Errorf("-status: %w", err)
	}
	if *wan {
		q.Set("wan", "1")
	}
	members, err := callJSON[[]consultypes.Member](c, http.MethodGet, "/v1/agent/members", q, nil)
	if err != nil {
		return err
	}
	if members = slices.DeleteFunc(members, func(m consultypes.Member) bool { return !status.MatchString(memberStatus(m)) }); len(members) == 0 {
		return cmdutil.ExitCode(2)
	}
	slices.SortFunc(members, func(a, b consultypes.Member) int { return strings.Compare(a.Name, b.Name) })
	rows := [][]string{{"Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment"}}
	if *detailed {
		rows[0] = append(rows[0][:3], "Tags")
	}
	for _, m := range members {
		row := []string{m.Name, net.JoinHostPort(m.Addr, strconv.Itoa(int(m.Port))), memberStatus(m)}
		if *detailed {
			rows = append(rows, append(row, joinPairs(m.Tags, ",")))
			continue
		}
		kind, segment := "client", "<default>"
		if m.Tags["role"] == "consul" {
			kind, segment = "server", "<all>"
		}
		build, _, _ := strings.Cut(m.Tags["build"], ":")
		rows = append(rows, append(row, kind, build, m.Tags["vsn"], m.Tags["dc"], "default", segment))
	}
	return printColumns(std.out, 2, rows)
}
