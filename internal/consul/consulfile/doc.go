// Package consulfile reads and writes the snapshots of Consul: a gzipped tar of the metadata, the state and their sums. The state is a sequence
// of records in MessagePack, each of one table.
//
// Job: the operations of package catalog into such a file, and back. Not its job: HTTP, rights, and the tables that Holdfast does not have.
//
// Invariants:
//
//   - Write needs memory for one record, whatever the size of the state.
//   - Read returns nothing before the sums, the checksum of gzip and the end of the file were good. Its memory is bounded by its limit.
//
// The format, and which tables go in and out: docs/formats/consul-snapshot.md. Lock order: none.
package consulfile
