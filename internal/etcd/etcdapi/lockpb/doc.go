// Package lockpb holds the messages, gRPC services and JSON routes of etcd's Election and Lock services, which the
// etcd project publishes only as a part of its server.
//
// Job: the Go code that `make generate` makes of the .proto files here. Not its job: what the services do; that is in etcdapi.
//
// Invariant: names, field numbers and paths are those of etcd; its clients depend on them. The process must not link
// etcd's own packages v3lockpb and v3electionpb too: two registrations of the same names end it at the start.
package lockpb
