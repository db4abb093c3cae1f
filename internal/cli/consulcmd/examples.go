package consulcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

const overviewExamples = `  holdfast consul agent -server -config-dir=/etc/consul.d
  holdfast consul members
  holdfast consul kv put app/color blue`

// example is a command line shown in the help. Flags have the form -name=value.
type example struct{ command, args string }

var examples = []example{
	{"agent", "-dev"},
	{"agent", "-server -config-dir=/etc/consul.d"},
	{"catalog datacenters", ""},
	{"catalog nodes", "-service=web"},
	{"catalog services", "-tags"},
	{"event", "-name=deploy v1.4.2"},
	{"force-leave", "-prune node-3"},
	{"info", ""},
	{"join", "10.0.0.1 10.0.0.2"},
	{"keygen", ""},
	{"keyring", "-list"},
	{"kv get", "-recurse app/"},
	{"kv put", "app/color blue"},
	{"kv delete", "app/color"},
	{"kv export", "app/ > app.json"},
	{"kv import", "@app.json"},
	{"leave", ""},
	{"lock", "-timeout=1m locks/migrate ./migrate.sh"},
	{"maint", "-enable -service=web -reason=upgrade"},
	{"members", "-status=alive"},
	{"operator autopilot get-config", ""},
	{"operator autopilot health", ""},
	{"operator autopilot set-config", "-min-quorum=3"},
	{"operator autopilot state", "-format=json"},
	{"operator raft list-peers", "-stale"},
	{"operator raft remove-peer", "-address=10.0.0.3:8300"},
	{"operator raft transfer-leader", ""},
	{"reload", ""},
	{"services deregister", "-id=web"},
	{"services register", "-name=web -port=8080"},
	{"snapshot save", "consul.snap"},
	{"snapshot inspect", "consul.snap"},
	{"snapshot restore", "consul.snap"},
	{"validate", "/etc/consul.d"},
	{"version", "-format=json"},
	{"watch", "-type=key -key=app/color ./reload.sh"},
}

// printExamples prints the examples of the command that args names, and of its subcommands.
func printExamples(w io.Writer, args []string) {
	if i := slices.IndexFunc(args, func(arg string) bool { return arg == "help" || strings.HasPrefix(arg, "-") }); i >= 0 {
		args = args[:i]
	}
	fmt.Fprintln(w, "\nExamples:")
	for _, e := range examples {
		if strings.HasPrefix(e.command+" ", strings.Join(args, " ")+" ") {
			fmt.Fprintln(w, "  holdfast consul", strings.TrimSpace(e.command+" "+e.args))
		}
	}
}
