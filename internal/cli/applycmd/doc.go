// Package applycmd implements `holdfast apply`, which makes the CAs, subjects, grants and backup
// schedule of a cluster match a file.
//
// A run reads the cluster's state, computes a plan without side effects, performs its steps, and
// repeats this until the plan is empty. It keeps no state of its own, so an interrupted run and a
// concurrent run need no special handling.
//
// The plan avoids duplicate grants and revived access, but it can be outdated, so the members also
// enforce both rules; see admintypes.GrantBody.Name and authority.WithDeclared.
package applycmd
