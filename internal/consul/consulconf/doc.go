// Package consulconf reads the configuration of `holdfast consul agent`, which uses Consul's keys
// and flags.
//
// A strict table classifies each key as supported, ignored or rejected, and gives the reason. The
// package merges files and directories in order, applies flags last, decodes service and check
// definitions, and produces a config.Config. It opens no listeners or data directories. Package
// agent defines the meaning of services and checks, and package consulapi decodes HTTP API
// requests.
//
// # Invariants
//
//   - A key that is not in the table causes an error that names the key.
//   - A key in the table is either honored or causes a warning or an error at startup.
//   - Keys that restrict permissions are never ignored.
//   - Messages never contain secrets such as the gossip key or tokens.
package consulconf
