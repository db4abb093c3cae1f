package node

import (
	"fmt"
	"log/slog"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
)

// InsecureStorage lists the insecure settings of the data directory and the audit log.
func InsecureStorage(c *config.Config, data *datadir.Dir) (out []string) {
	if data.Key().Inside() {
		out = append(out, "encryption at rest: the key is in the data directory, so anyone with a copy of the directory can read all its data")
	}
	return append(out, auditInsecureSettings(c)...)
}

// auditInsecureSettings reports the targets that receive the audit log in plaintext.
func auditInsecureSettings(c *config.Config) (out []string) {
	targets, _ := c.Audit.Targets() // validated at startup
	for _, t := range targets {
		if t.Plaintext {
			out = append(out, fmt.Sprintf("audit: the audit log is sent to %s in plaintext, so an attacker on the network can read and modify it", t.Host))
		}
	}
	return out
}

// LogInsecureSettings logs insecure settings at startup. Insecure settings are also shown in the
// status.
func LogInsecureSettings(log *slog.Logger, weaknesses []string) {
	for _, w := range weaknesses {
		log.Warn("weakened: " + w)
	}
}

// insecureSettings lists settings that are less secure than Holdfast's defaults.
func (n *Node) insecureSettings() []string {
	var out []string
	for _, i := range n.TLS.All() {
		out = append(out, i.Weaknesses()...)
	}
	for _, g := range slices.Concat(n.peers.Gates, n.clients.gates) {
		out = append(out, g.Weaknesses()...)
	}
	if n.Config.Listen.DNS != "" {
		out = append(out, "dns: "+n.Config.Listen.DNS+" responds to any client that can reach it, because DNS has no encryption or access control")
	}
	if address, secured, err := member.TracesTo(n.Config); err == nil && address != "" && !secured && !config.Loopback(url.URL{Host: address}) {
		out = append(out, "traces: sent to "+address+" in plaintext, which reveals method names and timing but no keys or values")
	}
	if n.Config.Auth.PasswordClients {
		out = append(out, "client side: auth.password-clients is set, so anyone who can reach the port can guess the passwords of etcd users, and a password alone grants access")
	}
	if n.Config.Web.Pprof {
		out = append(out, "client side: profiling data is served at /debug/pprof")
	}
	if !n.Config.Raft.StrictReconfig {
		out = append(out, "membership: --strict-reconfig-check is disabled, so a membership change can break quorum")
	}
	out = append(out, n.Config.TLS.Unenforced...)
	out = append(out, InsecureStorage(n.Config, n.Data)...)
	out = append(out, n.warnings...)
	slices.Sort(out)
	return slices.Compact(out)
}
