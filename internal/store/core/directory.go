package core

import (
	"context"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// Directory groups the service discovery methods that Consul's HTTP API, DNS server and agent need.
type Directory struct{ c *Core }

// Directory returns the service discovery methods of c.
func (c *Core) Directory() Directory { return Directory{c} }

// Discover calls [Core.Discover].
func (d Directory) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	out, err := d.c.Discover(ctx, who, ops)
	if err == nil && len(out.Failures) == 0 {
		d.c.Holders.noteOps(ctx, ops)
	}
	return out, err
}

// Lookup calls [Lookups.Lookup].
func (d Directory) Lookup(ctx context.Context, who policy.Principal, r LookupRequest) (Answer, error) {
	return d.c.Lookups.Lookup(ctx, who, r)
}

// RenewSession calls [Sessions.RenewSession].
func (d Directory) RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error) {
	s, err := d.c.Sessions.RenewSession(ctx, who, id)
	if err == nil {
		d.c.Holders.noteSession(ctx, s.ID)
	}
	return s, err
}

// Identify calls [Core.Identify].
func (d Directory) Identify(ctx context.Context, who policy.Principal, serializable bool) (Caller, error) {
	return d.c.Identify(ctx, who, serializable)
}

// Servers calls [Core.Servers].
func (d Directory) Servers(ctx context.Context, who policy.Principal) ([]Server, error) {
	return d.c.Servers(ctx, who)
}
