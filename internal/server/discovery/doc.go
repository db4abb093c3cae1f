// Package discovery serves service discovery to the clients of one host: this node's agent with its gossip, Consul's HTTP API and DNS. It
// works with any Directory.
//
// Job: open the sockets, serve, close; the identity of this node in the catalog. Not its job: protocols (consulapi, dnsapi), services, checks
// and gossip (agent), access to the catalog (node, consulagent).
//
// Lock order: none of its own. Key schema, sealed in the data directory: node-id, node-id-former, and the documents of package agent.
package discovery
