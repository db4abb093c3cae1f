package consulcmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/consulconf"
	"holdfast.dev/holdfast/internal/store/catalog"
)

func consulServices(args []string, std streams) error {
	return runGroup("services", args, std, []consulCommand{
		{"deregister", "remove services from the agent: FILE... or -id", servicesDeregister},
		{"register", "add services to the agent: FILE... or -name", servicesRegister},
	})
}

// loadServices returns the services that configuration files define.
func loadServices(paths []string, std streams) ([]agent.ServiceDefinition, error) {
	services, warnings, err := consulconf.Services(paths, consulconf.System())
	for _, w := range warnings {
		fmt.Fprintf(std.err, "warning: %s\n", w)
	}
	return services, err
}

func servicesRegister(args []string, std streams) (err error) {
	set, c := clientFlags("services register")
	s := agent.ServiceDefinition{Meta: map[string]string{}, TaggedAddresses: map[string]catalog.Address{}}
	set.StringVar(&s.Name, "name", "", "name of the service to register; cannot be combined with files")
	set.StringVar(&s.ID, "id", "", "service ID (default: the service name)")
	set.StringVar(&s.Address, "address", "", "service address (default: the node's address)")
	set.IntVar(&s.Port, "port", 0, "service port")
	set.StringVar(&s.SocketPath, "socket", "", "Unix socket of the service, instead of an address and port")
	set.StringVar(&s.Kind, "kind", "", "service kind in Consul's service mesh; not supported by Holdfast agents")
	set.Func("tag", "service `tag`; may be repeated", func(tag string) error { s.Tags = append(s.Tags, tag); return nil })
	pairFlag(set, "meta", "metadata", func(key, value string) error { s.Meta[key] = value; return nil })
	pairFlag(set, "tagged-address", "additional address with the value HOST[:PORT]", func(key, value string) (err error) {
		at := catalog.Address{Address: value}
		if host, port, missing := net.SplitHostPort(value); missing == nil {
			at.Address = host
			if at.Port, err = strconv.Atoi(port); err != nil {
				return errors.New("the port is not a number")
			}
		}
		s.TaggedAddresses[key] = at
		return nil
	})
	if err := parse(set, args, std, "services register [flags] [FILE...]", 0, -1); err != nil {
		return err
	}
	services := []agent.ServiceDefinition{s}
	switch {
	case set.NArg() == 0 && s.Name == "":
		return std.fail("Service registration requires at least one argument or flags.")
	case set.NArg() > 0 && s.Name != "":
		return std.fail("Service registration requires arguments or -id, not both.")
	case set.NArg() > 0:
		if s.ID+s.Address+s.SocketPath+s.Kind != "" || s.Port != 0 || len(s.Tags)+len(s.Meta)+len(s.TaggedAddresses) > 0 {
			fmt.Fprintln(std.err, "warning: flags that describe a service have no effect when files are given")
		}
		if services, err = loadServices(set.Args(), std); err != nil {
			return err
		}
	}
	for _, s := range services {
		if _, err := c.call(http.MethodPut, "/v1/agent/service/register", nil, s); err != nil {
			return std.failWith(fmt.Sprintf("Error registering service %q", s.Name), err)
		}
		fmt.Fprintf(std.out, "Registered service: %s\n", s.Name)
	}
	return nil
}

func servicesDeregister(args []string, std streams) (err error) {
	set, c := clientFlags("services deregister")
	id := set.String("id", "", "ID of the service to deregister; cannot be combined with files")
	if err := parse(set, args, std, "services deregister [flags] [FILE...]", 0, -1); err != nil {
		return err
	}
	services := []agent.ServiceDefinition{{ID: *id}}
	switch {
	case set.NArg() == 0 && *id == "":
		return std.fail("Service deregistration requires at least one argument or -id.")
	case set.NArg() > 0 && *id != "":
		return std.fail("Service deregistration requires arguments or -id, not both.")
	case set.NArg() > 0:
		if services, err = loadServices(set.Args(), std); err != nil {
			return err
		}
	}
	for _, s := range services {
		id := cmp.Or(s.ID, s.Name)
		_, err := c.call(http.MethodPut, "/v1/agent/service/deregister/"+url.PathEscape(id), nil, nil)
		if consulclient.StatusOf(err) == http.StatusNotFound && strings.Contains(err.Error(), "Unknown service") {
			fmt.Fprintf(std.err, "warning: the agent had no service with the ID %q\n", id)
		} else if err != nil {
			return std.failWith(fmt.Sprintf("Error deregistering service %q", id), err)
		}
		fmt.Fprintf(std.out, "Deregistered service: %s\n", cmdutil.Printable(id))
	}
	return nil
}

// consulMaint enables or disables maintenance mode for the node or a service, or lists what is in
// maintenance mode.
func consulMaint(args []string, std streams) error {
	set, c := clientFlags("maint")
	enable := set.Bool("enable", false, "enable maintenance mode")
	disable := set.Bool("disable", false, "disable maintenance mode")
	service := set.String("service", "", "service ID (default: the entire node)")
	q := url.Values{}
	queryFlag(set, q, "reason", "`text` describing the reason for maintenance; requires -enable")
	if err := parse(set, args, std, "maint [flags]", 0, 0); err != nil {
		return err
	}
	switch {
	case *enable && *disable:
		return std.fail("Only one of -enable or -disable may be provided")
	case !*enable && q.Has("reason"):
		return std.fail("Reason may only be provided with -enable")
	case !*enable && !*disable && *service != "":
		return std.fail("Service requires either -enable or -disable")
	case !*enable && !*disable:
		return c.showMaintenance(std)
	}
	verb := "disabl"
	if *enable {
		verb = "enabl"
	}
	what, path, done := "node", "/v1/agent/maintenance", "Node maintenance is now "+verb+"ed"
	if *service != "" {
		what, path, done = "service", "/v1/agent/service/maintenance/"+url.PathEscape(*service), fmt.Sprintf("Service maintenance is now %sed for %q", verb, *service)
	}
	q.Set("enable", strconv.FormatBool(*enable))
	if _, err := c.call(http.MethodPut, path, q, nil); err != nil {
		return std.failWith(fmt.Sprintf("Error %sing %s maintenance", verb, what), err)
	}
	fmt.Fprintln(std.out, done)
	return nil
}

func (c *consulClient) showMaintenance(std streams) error {
	checks, err := callJSON[map[string]consultypes.Check](c, http.MethodGet, "/v1/agent/checks", nil, nil)
	if err != nil {
		return std.failWith("Error getting checks", err)
	}
	for _, id := range slices.Sorted(maps.Keys(checks)) {
		switch k := checks[id]; {
		case id == consultypes.NodeMaintenanceID:
			fmt.Fprintf(std.out, "Node:\n  Name:   %s\n  Reason: %s\n\n", cmdutil.Printable(k.Node), cmdutil.Printable(k.Notes))
		case strings.HasPrefix(id, consultypes.ServiceMaintenanceID):
			fmt.Fprintf(std.out, "Service:\n  ID:     %s\n  Reason: %s\n\n", cmdutil.Printable(k.ServiceID), cmdutil.Printable(k.Notes))
		}
	}
	return nil
}
