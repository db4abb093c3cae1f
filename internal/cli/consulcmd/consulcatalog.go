package consulcmd

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func consulCatalog(args []string, std streams) error {
	return runGroup("catalog", args, std, []consulCommand{
		{"datacenters", "list the data centers", catalogDatacenters},
		{"nodes", "list the nodes", catalogNodes},
		{"services", "list the services", catalogServices},
	})
}

func catalogDatacenters(args []string, std streams) error {
	set, c := clientFlags("catalog datacenters")
	if err := parse(set, args, std, "catalog datacenters [flags]", 0, 0); err != nil {
		return err
	}
	names, err := callJSON[[]string](c, http.MethodGet, "/v1/catalog/datacenters", nil, nil)
	if err != nil {
		return std.failWith("Error listing datacenters", err)
	}
	for _, name := range names {
		fmt.Fprintln(std.out, name)
	}
	return nil
}

// pairFlag defines a flag that takes KEY=VALUE and may be repeated.
func pairFlag(set *flag.FlagSet, name, what string, add func(key, value string) error) {
	set.Func(name, what+", as `KEY=VALUE`; may be repeated", func(text string) error {
		key, value, ok := strings.Cut(text, "=")
		if !ok {
			return errors.New("expected KEY=VALUE")
		}
		return add(key, value)
	})
}

// queryFlag defines a flag that sets the query parameter of the same name.
func queryFlag(set *flag.FlagSet, q url.Values, name, what string) {
	set.Func(name, what, func(text string) error {
		if q.Del(name); text != "" {
			q.Set(name, text)
		}
		return nil
	})
}

// catalogFlags defines the flags that filter the catalog, and returns the query that they populate.
func catalogFlags(set *flag.FlagSet) url.Values {
	q := url.Values{}
	queryFlag(set, q, "filter", "filter the results with this `expression`")
	pairFlag(set, "node-meta", "list only nodes with this metadata", func(key, value string) error { q.Add("node-meta", key+":"+value); return nil })
	return q
}

func catalogNodes(args []string, std streams) error {
	set, c := clientFlags("catalog nodes")
	q := catalogFlags(set)
	queryFlag(set, q, "near", "list this `node` first; _agent means the agent's own node")
	detailed := set.Bool("detailed", false, "show full IDs, tagged addresses and metadata")
	service := set.String("service", "", "list only nodes with an instance of this service")
	if err := parse(set, args, std, "catalog nodes [flags]", 0, 0); err != nil {
		return err
	}
	path := "/v1/catalog/nodes"
	if *service != "" {
		path = "/v1/catalog/service/" + url.PathEscape(*service)
	}
	nodes, err := callJSON[[]struct {
		ID, Node, Address, Datacenter   string
		TaggedAddresses, Meta, NodeMeta map[string]string // service instances have NodeMeta instead of Meta
	}](c, http.MethodGet, path, q, nil)
	if err != nil {
		return std.failWith("Error listing nodes", err)
	}
	if len(nodes) == 0 {
		fmt.Fprintln(std.err, "No nodes match the given query - try expanding your search.")
		return nil
	}
	rows := [][]string{{"Node", "ID", "Address", "DC"}}
	if *detailed {
		rows[0] = append(rows[0], "TaggedAddresses", "Meta")
	}
	for _, n := range nodes {
		if *detailed {
			rows = append(rows, []string{n.Node, n.ID, n.Address, n.Datacenter, joinPairs(n.TaggedAddresses, ", "), joinPairs(n.Meta, ", ") + joinPairs(n.NodeMeta, ", ")})
		} else {
			short, _, _ := strings.Cut(n.ID, "-")
			rows = append(rows, []string{n.Node, short, n.Address, n.Datacenter})
		}
	}
	return printColumns(std.out, 2, rows)
}

func catalogServices(args []string, std streams) error {
	set, c := clientFlags("catalog services")
	q := catalogFlags(set)
	node := set.String("node", "", "list only the services on this node")
	withTags := set.Bool("tags", false, "show the tags of each service")
	if err := parse(set, args, std, "catalog services [flags]", 0, 0); err != nil {
		return err
	}
	services, err := c.serviceTags(*node, q)
	if err != nil {
		return std.failWith("Error listing services", err)
	}
	if len(services) == 0 {
		fmt.Fprintln(std.err, "No services match the given query - try expanding your search.")
		return nil
	}
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(services)) {
		row := []string{name}
		if *withTags {
			row = append(row, strings.Join(slices.Compact(slices.Sorted(slices.Values(services[name]))), ","))
		}
		rows = append(rows, row)
	}
	return printColumns(std.out, 6, rows)
}

// serviceTags returns the tags of each service, by service name. If node is set, only the services
// on that node are returned.
func (c *consulClient) serviceTags(node string, q url.Values) (map[string][]string, error) {
	if node == "" {
		return callJSON[map[string][]string](c, http.MethodGet, "/v1/catalog/services", q, nil)
	}
	found, err := callJSON[consultypes.NodeServices](c, http.MethodGet, "/v1/catalog/node/"+url.PathEscape(node), q, nil)
	services := map[string][]string{}
	for _, s := range found.Services {
		services[s.Service] = append(services[s.Service], s.Tags...)
	}
	return services, err
}

// joinPairs formats the entries of m as KEY=VALUE, sorted by key.
func joinPairs(m map[string]string, separator string) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, key+"="+m[key])
	}
	return strings.Join(pairs, separator)
}

// printColumns prints rows with at least gap spaces between their columns.
func printColumns(out io.Writer, gap int, rows [][]string) error {
	var text bytes.Buffer
	w := cmdutil.NewTableWithGap(&text, gap)
	for _, row := range rows {
		w.Row(row...)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "%s\n", bytes.TrimRight(text.Bytes(), " \n"))
	return err
}
