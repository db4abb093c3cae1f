// Package consulfile reads and writes Consul snapshots. A snapshot is a gzipped tar archive of the
// metadata, the state and their checksums. The state is a sequence of MessagePack records, each of
// which belongs to one table.
//
// The package converts between snapshots, the operations of package catalog and the ACL objects of
// package access. Tables that Holdfast does not support are skipped. The package does not handle
// HTTP or permissions and uses no locks. docs/formats/consul-snapshot.md describes the format and
// lists the tables that are read and written.
//
// # Invariants
//
//   - Write needs memory for only one record and one pointer per ACL object.
//   - Read returns no data until it has verified the file checksums, the gzip checksum and the end
//     of the file. The limit argument bounds the memory that Read uses.
package consulfile
