// Package adminapi is the administration of a cluster over HTTP: the handlers of a member, and the client that tries members in turn.
//
// Job: translate requests for the authority and for core. PublicHandler needs no certificate and shares no mux with data. AdminHandler is
// served by the data listeners; core and the authority check the caller's rights. CFSSLHandler serves one authority to the managers of a
// Docker swarm. The checksums of the spaces are here too, to compare members. Commands, `holdfast kms` and joining members use Client for all
// of that. Not its job: what an authority issues and revokes (authority), listeners and TLS (authn, node), flags and client contexts (cmd).
//
// Invariants: a refusal contains its reason and a hint, but no internals of a member. A revocation list is sent completely, or the connection
// is cut.
//
// Lock order: Client.mu is a leaf. Key schema: none.
package adminapi
