// Package discovery serves service discovery to the clients on one host. The package runs this
// node's agent and gossip, Consul's HTTP API, and DNS, on top of any Directory.
//
// The package opens, serves and closes the sockets, and manages this node's identity in the
// catalog. The protocols are implemented in consulapi and dnsapi. Services, checks and gossip are
// implemented in agent. Access to the catalog is provided by node or consulagent.
//
// The package stores these encrypted files in the data directory: node-id, node-id-former, and the
// documents of package agent.
package discovery
