// Package applycmd implements `holdfast apply`, which makes the CAs, subjects, grants and backup
// schedule of a cluster match a file.
//
// A run reads the cluster's state, computes a plan without side effects, performs its steps, and
// repeats this until the plan is empty. Its only state is the cluster's record of which file has
// declared each subject and grant, which every round brings up to date. An interrupted run and a
// concurrent run therefore need no special handling.
//
// The plan avoids duplicate grants and revived access, but it can be outdated, so the members also
// enforce both rules; see admintypes.GrantBody.Name and authority.WithDeclared.
package applycmd
