package api

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// ShowUsage is the route of `holdfast top`.
var ShowUsage = get[admintypes.UsageQuery, admintypes.Usage]("ShowUsage", "usage", members, need(policy.UsageRead),
	"Returns the sum of the members' counters for each caller. It needs no quorum.", strict)
