package authority

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// A grant without hosts certifies only its own names. Earlier releases gave such a grant every host
// of its CA. This file keeps the hosts of those grants, and finds them for the status.

// KeepHosts gives want the hosts of the stored grant old if r lists no hosts, and if an earlier release
// may have created old from the same request. It reports whether it did.
func (r *GrantRequest) KeepHosts(want *certs.Limits, old *pkitypes.Grant) bool {
	if len(r.Limits.Hosts) > 0 || !old.Limits.MayHaveCopiedHosts() {
		return false
	}
	want.Hosts = old.Limits.Hosts
	want.HostSource = old.Limits.HostSource
	return true
}

// StatedLimits returns the limits that a client sends for r. They state the default hosts, because a
// member of an earlier release would otherwise allow every host of the CA. If no list can state them,
// that member rejects the request.
func (r *GrantRequest) StatedLimits() certs.Limits {
	l := r.Limits
	if len(l.Hosts) > 0 || isBuiltinName(r.Authority) {
		return l
	}

	names := l.Names
	if len(names) == 0 {
		names = []string{r.To}
	}
	if hosts, source := certs.HostsOfNames(names); source == certs.HostsListed {
		l.Hosts = hosts
	} else {
		l.HostSource = source
	}
	return l
}

// wideGrantStep is the number of grants that one call of WithEveryHost examines. A CA can have a grant
// for each device.
const wideGrantStep = 2000

// wideGrantSearch is the progress of WithEveryHost.
type wideGrantSearch struct {
	sync.Mutex
	revision int64  // of SpaceCA when the pass began
	next     []byte // the key at which the pass resumes; nil between passes
	found    []string
}

// WithEveryHost returns up to most grants that can request a certificate for every host of their CA,
// ordered by ID. It reads this member's local state. If there are more than wideGrantStep grants, such
// a grant appears only after several calls.
func (gs *Grants) WithEveryHost(ctx context.Context, most int) ([]pkitypes.Grant, error) {
	search := &gs.wide
	search.Lock()
	defer search.Unlock()

	revision := gs.o.Core.Header(mvcc.SpaceCA).Revision
	all, err := gs.directory.all(ctx, true)
	if err != nil {
		return nil, err
	}
	policies := map[string]*certs.Policy{}
	for _, n := range all {
		if n.certify && n.Ended == nil {
			policies[n.Name] = &n.Policy
		}
	}

	found := map[string]pkitypes.Grant{}
	examine := func(g *grantRecord) error {
		p := policies[g.Authority]
		if len(found) == most || p == nil || !g.HasUsesLeft(gs.o.Now()) || !g.Limits.AllowsEveryHost(p) {
			return nil
		}
		gone, err := gs.invalidated(ctx, &g.Grant)
		if err == nil && !gone {
			found[g.ID] = g.Grant
		}
		return err
	}

	// The earlier results may have expired, or been revoked or narrowed.
	for _, id := range search.found {
		g, err := gs.appliedGrant(ctx, id)
		if g != nil {
			err = examine(g)
		}
		if err != nil {
			return nil, err
		}
	}

	if search.next == nil && (revision != search.revision || len(found) < len(search.found)) {
		search.revision = revision
		search.next = []byte(caspace.GrantRows)
	}
	if search.next != nil {
		next, err := gs.examineSome(ctx, search.next, examine)
		if err != nil {
			return nil, err
		}
		search.next = next
	}

	search.found = slices.Sorted(maps.Keys(found))
	var list []pkitypes.Grant
	for _, id := range search.found {
		list = append(list, found[id])
	}
	return list, nil
}

// examineSome visits up to wideGrantStep grants, beginning at the key from. It returns the key of the
// next grant, or nil after the last.
func (gs *Grants) examineSome(ctx context.Context, from []byte, visit func(*grantRecord) error) (next []byte, err error) {
	span := caspace.Prefix(caspace.GrantRows)
	span.Start = from
	seen := 0
	err = gs.space.Scan(ctx, span, true, func(kv *mvcc.KV) error {
		if seen == wideGrantStep {
			next = bytes.Clone(kv.Key)
			return caspace.ErrStop
		}
		seen++
		g, err := parseGrant(kv)
		if err != nil {
			return err
		}
		return visit(g)
	})
	return next, err
}
