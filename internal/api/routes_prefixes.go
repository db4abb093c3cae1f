package api

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes about the prefixes of etcd keys and Consul KV entries.
var (
	MeasurePrefix = get[admintypes.PrefixQuery, admintypes.PrefixReport]("MeasurePrefix", "usage/prefix", members,
		open("The caller must be allowed to read all keys with the prefix."),
		"Scans a prefix on this member, and returns its size and its largest children.", strict, slow)
	ListQuotas = get[None, admintypes.QuotaList]("ListQuotas", "quotas", members, inHandler(policy.StatusRead).but("A quota is listed only if the caller may read its prefix."),
		"Lists the quotas of prefixes, and their use on this member.")
	SetQuota = post[admintypes.QuotaChange, admintypes.QuotaChanged]("SetQuota", "quotas", members, need(policy.QuotaManage),
		"Sets or removes the quota of a prefix.")
)
