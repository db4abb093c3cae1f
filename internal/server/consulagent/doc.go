// Package consulagent is the program `holdfast consul agent`: gossip, the services and checks of its node, Consul's HTTP API and DNS, and on
// a server a member of the replicated state.
//
// Job: open all parts in order, run, close them in reverse order; let a server join or create a cluster; admit and remove other servers. Not
// its job: protocols (consulapi, dnsapi, agentapi), the sockets of discovery (discovery), the member itself (node).
//
// Invariants: a server is admitted only if it answers at its address and belongs to no cluster. Queries of other agents are answered only by
// this server's own member and never forwarded, so that there are no loops. A server that has ever seen a cluster never creates a new
// one. Gossip only supplies addresses: whether a server is free, and which member it is, comes from its answer over the RPC.
//
// Lock order: Agent.admits, then none. Key schema, sealed in the data directory: formation, connect-root, connect-key, and the files of discovery and node.
package consulagent
