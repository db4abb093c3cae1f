package acme

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Rate limits. Every request writes a row, so untrusted clients must be limited. Issuing one
// certificate takes about 10 requests.
const (
	maxPerMinute        = 12_000 // across all clients
	maxPerAccountMinute = 3_000
	maxPerAddressMinute = 120 // requests without an account, such as registrations
)

// rates counts the requests in the current minute.
type rates struct {
	mu     sync.Mutex
	minute int64
	all    int
	by     map[string]int
}

func (r *rates) allow(now time.Time, who string, limit int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if minute := now.Unix() / 60; minute != r.minute || r.by == nil {
		r.minute, r.all, r.by = minute, 0, map[string]int{}
	}
	if r.by[who] >= limit || r.all >= maxPerMinute {
		return false
	}
	r.all++
	r.by[who]++
	return true
}

// allow applies the rate limit of the request's account or, if there is no account, of its source
// address.
func (s *Server) allow(c *call) error {
	who, limit := "", maxPerAddressMinute
	if c.account != nil {
		who, limit = c.account.id, maxPerAccountMinute
	} else if host, _, err := net.SplitHostPort(c.r.RemoteAddr); err == nil {
		who = host
		if at, err := netip.ParseAddr(host); err == nil && at.Is6() && !at.Is4In6() { // a single host can use a whole /64
			who = netip.PrefixFrom(at, 64).Masked().String()
		}
	}
	if !s.rates.allow(s.o.Now(), who, limit) {
		return refusal(http.StatusTooManyRequests, "rateLimited", "too many requests per minute")
	}
	return nil
}

const (
	idleScanInterval = time.Hour
	// idleAccountTTL is how long an account that has never created an order is kept.
	idleAccountTTL = 30 * 24 * time.Hour
)

// activePeriod is how long an account counts toward maxAccounts after its creation or its last order.
const activePeriod = 90 * 24 * time.Hour

// dormantCount is the number of accounts of a CA that were no longer active at a time.
type dormantCount struct {
	at    time.Time
	count int64
}

// hasRoom reports whether a CA may have another account. Dormant accounts are kept, because deleting
// a revoked account would let its key register again. They are counted at most once an hour.
func (s *Server) hasRoom(ctx context.Context, ca string) (bool, error) {
	prefix, now := caspace.ACMEAccountRows+ca+"/", s.o.Now()
	all, err := s.count(ctx, prefix)
	if err != nil || all < maxAccounts {
		return err == nil, err
	}
	cached, _ := s.dormant.Load(ca)
	dormant, _ := cached.(dormantCount)
	if now.Sub(dormant.at).Abs() >= idleScanInterval {
		dormant = dormantCount{at: now}
		since := now.Add(-activePeriod).UTC()
		err := s.space.Scan(ctx, caspace.Prefix(prefix), true, caspace.JSON(func(_ *mvcc.KV, a account) error {
			if a.Created.Before(since) && a.Day < since.Format(time.DateOnly) {
				dormant.count++
			}
			return nil
		}))
		if err != nil {
			return false, err
		}
		s.dormant.Store(ca, dormant)
	}
	return all-dormant.count < maxAccounts, nil
}

// deleteIdleAccounts deletes accounts that are older than idleAccountTTL and have never created an
// order. A revoked account stays, so that its key cannot register again.
func (s *Server) deleteIdleAccounts(ctx context.Context) error {
	return s.space.Scan(ctx, caspace.Prefix(caspace.ACMEAccountRows), true, caspace.JSON(func(kv *mvcc.KV, a account) error {
		if a.Day != "" || a.Status == statusRevoked || s.o.Now().Sub(a.Created) < idleAccountTTL {
			return nil
		}
		k, err := parseKey(a.Key)
		if err != nil {
			return err
		}
		name := string(kv.Key[len(caspace.ACMEAccountRows) : len(kv.Key)-len("/")-32])
		_, err = s.space.Txn(ctx, []state.Compare{caspace.Unchanged(kv.Key, kv.ModRevision)},
			caspace.Delete(kv.Key), caspace.Delete([]byte(caspace.ACMEKeyRows+name+"/"+k.thumbprint())))
		return err
	}))
}
