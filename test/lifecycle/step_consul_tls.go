package lifecycle

import (
	"fmt"
	"slices"
)

// migrateTLS moves the running servers from plaintext RPC to TLS. The invariants show the effect.
func (w *world) migrateTLS() {
	w.must("plaintext_rpc %s", w.admin().agent.address())
	w.perform(command{host: w.admin(), program: "cli", arguments: "tls migrate -yes"})
	w.tls = true
}

// tlsArguments returns the settings of a server that was set up after the migration.
func tlsArguments(h *host) string {
	return fmt.Sprintf(` -hcl 'tls{defaults{ca_file="%s/roots.pem" verify_server_hostname=true}} auto_encrypt{tls=true}'`, h)
}

// prepareEnrollment configures a server with an empty disk for a cluster that requires TLS.
func (w *world) prepareEnrollment(h *host) {
	if w.tls {
		w.must("cp roots.pem %s", h)
		h.agent.enrolls, h.agent.unapproved = true, true
	}
}

// approveServers approves the keys that new servers have logged.
func (w *world) approveServers() {
	for _, h := range w.members {
		if h.agent.unapproved {
			w.eventually("eval 'cli %s tls host approve %s $(logged_key %s)'", w.admin(), h.agent.node, h)
			h.agent.unapproved = false
		}
	}
}

// exportRoots saves the CA certificates of the current servers for the next new server.
func (w *world) exportRoots() {
	if w.tls {
		w.eventually("eval 'cli %s tls host roots >roots.pem'", w.admin())
	}
}

// checkTLS fails unless every server has completed the migration and rejects plaintext RPC.
func (w *world) checkTLS() {
	if !w.tls {
		return
	}
	type report struct{ Node, Stage string }
	line := fmt.Sprintf("cli %s tls migrate status -format json", w.admin())
	for _, h := range w.members {
		filter := fmt.Sprintf(`any(.Hosts[]; .Node == "%s" and .Stage == "complete")`, h.agent.node)
		awaitJSON(&w.shell, line, filter, func(s struct{ Hosts []report }) bool {
			return slices.Contains(s.Hosts, report{h.agent.node, "complete"})
		})
		w.refused("the cluster requires TLS", "plaintext_rpc %s", h.agent.address())
	}
}
