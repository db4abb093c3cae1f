package discovery

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// refusalEvery is the minimum interval between two warnings about the DNS token.
const refusalEvery = 10 * time.Second

// dnsDirectory is the directory of the DNS server. It presents the agent's DNS token, so records
// that the token may not read appear not to exist.
type dnsDirectory struct {
	o        *Options
	hidden   consulapi.HiddenLog
	warnNext atomic.Int64 // Unix nanoseconds
}

// Lookup implements dnsapi.Directory.
func (d *dnsDirectory) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	secret, slot := d.o.Tokens.For(agenttoken.DNS)
	found, err := d.o.Directory.Lookup(ctx, d.o.Tokens.Present(who, secret), r)
	if found.Hidden != policy.NoSpace {
		d.hidden.Note(d.o.Log, d.o.Now(), found.Hidden, "endpoint", "dns", "caller", slot.Describe())
	}
	if f := fault.From(err); f != nil && (f.Kind == fault.Unauthenticated || f.Kind == fault.Denied) {
		now, next := d.o.Now(), d.warnNext.Load()
		if now.UnixNano() >= next && d.warnNext.CompareAndSwap(next, now.Add(refusalEvery).UnixNano()) {
			d.o.Log.Warn("failed to answer a DNS query because its token was refused", "caller", slot.Describe(), "error", cmp.Or(f.Hint, f.Reason))
		}
	}
	return found, err
}
