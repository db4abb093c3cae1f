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
	{"acl bootstrap", ""},
	{"acl bootstrap", "-reset -data-dir=/opt/consul"},
	{"acl policy create", "-name=web -rules=@web.hcl"},
	{"acl policy read", "-name=web"},
	{"acl policy update", "-name=web -rules=@web.hcl"},
	{"acl policy delete", "-name=web"},
	{"acl policy list", ""},
	{"acl role create", "-name=web -service-identity=web"},
	{"acl role read", "-name=web"},
	{"acl role update", "-name=web -policy-name=web"},
	{"acl role delete", "-name=web"},
	{"acl role list", ""},
	{"acl token create", "-policy-name=web -expires-ttl=8h"},
	{"acl token create", "-node-identity=node-1:dc1"},
	{"acl token read", "-self"},
	{"acl token update", "-accessor-id=3f61 -append-role-name=web"},
	{"acl token clone", "-accessor-id=3f61"},
	{"acl token delete", "-accessor-id=3f61"},
	{"acl token list", "-format=json"},
	{"acl templated-policy list", ""},
	{"acl templated-policy read", "-name=builtin/dns"},
	{"acl templated-policy preview", "-name=builtin/node -var=name:n1"},
	{"acl auth-method create", "-name=ci -type=jwt -config=@ci.json"},
	{"acl auth-method read", "-name=ci"},
	{"acl auth-method update", "-name=ci -max-token-ttl=1h"},
	{"acl auth-method delete", "-name=ci"},
	{"acl auth-method list", ""},
	{"acl binding-rule create", "-method=ci -bind-name=web"},
	{"acl binding-rule read", "-id=4657"},
	{"acl binding-rule update", "-id=4657 -bind-type=role"},
	{"acl binding-rule delete", "-id=4657"},
	{"acl binding-rule list", "-method=ci"},
	{"acl set-agent-token", "agent @agent.token"},
	{"agent", "-dev"},
	{"agent", "-server -config-dir=/etc/consul.d"},
	{"agent", "-identity=web1 -data-dir=/var/lib/consul"},
	{"catalog datacenters", ""},
	{"catalog nodes", "-service=web"},
	{"catalog services", "-tags"},
	{"enroll", "web1 -out=web1"},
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
	{"login", "-method=ci -bearer-token-file=jwt -token-sink-file=token"},
	{"logout", "-token-file=token"},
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
	{"tls ca create", ""},
	{"tls cert create", "-server -dc=dc1"},
	{"tls cert create", "-client"},
	{"tls host approve", "node-7 9f2c41d07ab35e68c1d94b2e70a6f853"},
	{"tls host list", ""},
	{"tls host revoke", "node-7"},
	{"tls host roots", "> agent-ca.pem"},
	{"tls migrate", ""},
	{"tls migrate", "-to=prefer"},
	{"tls migrate back", "-to=accept"},
	{"tls migrate status", "-format=json"},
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
