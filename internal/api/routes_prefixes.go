package api

import "holdfast.dev/holdfast/internal/api/admintypes"

// Routes about the prefixes of etcd keys and Consul KV entries.
var (
	MeasurePrefix = get[admintypes.PrefixQuery, admintypes.PrefixReport]("MeasurePrefix", "usage/prefix", members,
		open("The caller must be allowed to read all keys with the prefix."),
		"Scans a prefix on this member, and returns its size and its largest children.", strict, slow)
)
