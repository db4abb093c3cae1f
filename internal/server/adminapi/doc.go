// Package adminapi contains the HTTP handlers of Holdfast's administration API.
//
// The handlers translate requests into calls of authority, kmskeys and core. Each route's
// api.Permission says whether serve or those calls check the caller's permissions.
//
// PublicHandler requires no client certificate and shares no routes with the
// data APIs. AdminHandler is served on the data listeners. CFSSLHandler serves one CA to the
// managers of a Docker swarm.
//
// Routes and bodies belong in package api, the client in api/adminclient, and listeners and TLS
// in authn and node.
//
// An error response contains a reason and a hint, but no internal details of the member. A
// certificate revocation list is either sent completely, or the connection is closed.
package adminapi
