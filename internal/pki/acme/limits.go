package acme

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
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

// deleteIdleAccounts deletes accounts that are older than idleAccountTTL and have never created an
// order.
func (s *Server) deleteIdleAccounts(ctx context.Context) error {
	for all := span(accountRows); ; {
		page, err := s.o.Core.Range(ctx, s.o.System, core.RangeRequest{Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: all, Limit: 500, NoCount: true}})
		if err != nil {
			return err
		}
		for _, kv := range page.KVs {
			var a account
			if err := json.Unmarshal(kv.Value, &a); err != nil {
				return err
			}
			if a.Day != "" || s.o.Now().Sub(a.Created) < idleAccountTTL {
				continue
			}
			k, err := parseKey(a.Key)
			if err != nil {
				return err
			}
			name := string(kv.Key[len(accountRows) : len(kv.Key)-len("/")-32])
			txn := &state.Txn{Space: mvcc.SpaceCA, Compare: []state.Compare{
				{Span: storage.KeySpan(kv.Key), Target: state.CompareMod, Result: state.CompareEqual, Number: kv.ModRevision},
			}}
			for _, gone := range []string{string(kv.Key), keyRows + name + "/" + k.thumbprint()} {
				txn.Success = append(txn.Success, state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(gone))}})
			}
			if _, err := s.o.Core.Txn(ctx, s.o.System, txn, false); err != nil {
				return err
			}
		}
		if !page.More || len(page.KVs) == 0 {
			return nil
		}
		all.Start = append(append([]byte{}, page.KVs[len(page.KVs)-1].Key...), 0)
	}
}
