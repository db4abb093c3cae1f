package api

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// CollectDiagnostics is the route of `holdfast debug bundle`.
var CollectDiagnostics = post[admintypes.DiagnosticsRequest, admintypes.Diagnostics]("CollectDiagnostics", "diagnostics", members, inHandler(policy.DebugRead),
	"Collects the status, metrics, configuration and profiles of every member that this member can reach. It needs no quorum.", slow, noStore)
