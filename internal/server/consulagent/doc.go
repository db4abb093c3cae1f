// Package consulagent implements `holdfast consul agent`. An agent runs gossip, its node's services
// and checks, Consul's HTTP API and DNS. A server also runs a cluster member.
//
// The package opens these components in order, runs them, and closes them in reverse order. The
// package also lets a server join or bootstrap a cluster, and admits and removes other servers. The
// protocols are implemented in consulapi, dnsapi and agentapi, the discovery sockets in discovery,
// and the member in node.
//
// A server is admitted only if it responds at its address and does not belong to a cluster. Queries
// from other agents are served only by the local member and never forwarded, so there are no loops.
// A server that has ever seen a cluster never bootstraps a new cluster. Gossip only supplies
// addresses; a server's membership is always determined from its RPC response.
//
// Agent.admitMu is the outermost lock.
//
// The package stores the encrypted files formation, connect-root and connect-key in the data
// directory, in addition to the files of discovery and node.
package consulagent
