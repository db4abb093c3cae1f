// Package agenttls issues certificates to Consul agents. One enrollment call serves both
// auto_encrypt and the migration of a running cluster from plaintext to TLS.
//
// Every agent has a Local, which holds the agent's private key, obtains and renews its certificate,
// and follows the cluster's Stage. A server also has a Service, which answers enrollment calls and
// operator commands. Package authn verifies the certificates, and package agent encrypts gossip.
// docs/formats/agent-tls.md specifies the formats, and docs/decisions/0120-agent-tls.md gives the
// reasons for the design.
//
// # Invariants
//
//   - No private key leaves its host. Each server has its own issuer, and the replicated rows
//     contain only public keys.
//   - The gossip key is sent only to an approved key, and only if the caller has verified the
//     server.
//   - Only an operator approves a server, unless the servers have certificate files.
//   - The stage changes by one step at a time, after every live agent has reported the current
//     step. Agents in adjacent steps can always talk to each other.
//   - A response from an unverified server never raises an agent above Enroll, and no response
//     lowers an agent from Require unless UnlockFile exists on its host.
//
// Local.mu is acquired before the locks of packages agent and authn, and is never held during a
// call to a server.
package agenttls
