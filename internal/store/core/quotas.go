package core

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	quotaRows   = "quota/"        // in SpaceSystem, followed by the name of a space, a slash and the prefix
	maxQuotas   = 256             // each write is compared with every quota
	measureWait = 3 * time.Second // how long a listing waits for the scans that are due
)

var errTooManyQuotas = fault.New(fault.Conflict, "too many quotas").WithHint("a cluster has at most %d quotas; remove one with `holdfast quota remove`", maxQuotas)

// Quota limits the logical size of a prefix of SpaceEtcd or SpaceConsulKV.
type Quota struct {
	Space  mvcc.SpaceID `json:"-"`
	Prefix string       `json:"-"`
	Limit  int64        `json:"bytes"`
}

// QuotaUsage is a quota with this member's measurement.
type QuotaUsage struct {
	Quota
	Used      int64
	Measuring bool  // a scan is due, so Used may be wrong
	Refused   int64 // writes that this member has refused
}

// Near reports whether the prefix uses at least 80% of its quota.
func (u QuotaUsage) Near() bool { return u.Used >= u.Limit-u.Limit/5 }

func quotaKey(space mvcc.SpaceID, prefix string) []byte {
	return []byte(quotaRows + space.Name() + "/" + prefix)
}

func readQuotas(m *state.Machine) (quotas []Quota, err error) {
	for _, space := range []mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV} {
		rows := quotaKey(space, "")
		page, err := m.Space(mvcc.SpaceSystem).Read(m.Engine(), mvcc.Query{Span: storage.PrefixSpan(rows), NoCount: true})
		if err != nil {
			return nil, err
		}
		for _, kv := range page.KVs {
			q := Quota{Space: space, Prefix: string(kv.Key[len(rows):])}
			if err := json.Unmarshal(kv.Value, &q); err != nil {
				return nil, fmt.Errorf("core: decode a quota: %w", err)
			}
			quotas = append(quotas, q)
		}
	}
	return quotas, nil
}

// SetQuota sets a quota, or removes it if q.Limit is 0. It returns the previous limit, or 0.
func (p *Prefixes) SetQuota(ctx context.Context, who policy.Principal, q Quota) (previous int64, err error) {
	if err := p.control(who, policy.QuotaManage, ""); err != nil {
		return 0, err
	}
	if err := p.checkRead(ctx, false); err != nil {
		return 0, err
	}
	if p.featureLevel() < state.QuotaLevel {
		return 0, state.ErrFeatureLevel.WithHint("quotas need feature level %d; upgrade all members, and run `holdfast upgrade finish`", state.QuotaLevel)
	}
	list := p.meters.all()
	if i := slices.IndexFunc(list, func(x *meter) bool { return x.space == q.Space && string(x.prefix) == q.Prefix }); i >= 0 {
		previous = list[i].limit.Load()
	} else if len(list) >= maxQuotas && q.Limit > 0 {
		return 0, errTooManyQuotas
	}
	key, action := quotaKey(q.Space, q.Prefix), "quota remove"
	var r state.Request = &state.Delete{Space: mvcc.SpaceSystem, Span: storage.KeySpan(key)}
	if q.Limit > 0 {
		r, action = &state.Put{Space: mvcc.SpaceSystem, Key: key, Value: fmt.Appendf(nil, `{"bytes":%d}`, q.Limit)}, "quota set"
	}
	if err := p.commitAudit(who, action, fmt.Sprintf("%s %q, %d bytes", q.Space.Name(), q.Prefix, q.Limit)); err != nil {
		return 0, err
	}
	_, err = p.propose(ctx, p.system, r)
	return previous, err
}

// Quotas lists the quotas of the prefixes that who may read, and returns the number of other quotas.
func (p *Prefixes) Quotas(ctx context.Context, who policy.Principal) (list []QuotaUsage, hidden int, err error) {
	if err := cmp.Or(p.control(who, policy.StatusRead, ""), p.checkRead(ctx, false)); err != nil {
		return nil, 0, err
	}
	patience, cancel := context.WithTimeout(ctx, measureWait)
	defer cancel()
	for {
		all, progress := p.quotaUsage()
		err := p.read(who, func(m *state.Machine, who policy.Principal) error {
			list = slices.DeleteFunc(slices.Clone(all), func(u QuotaUsage) bool { return m.AuthorizePrefix(who, u.Space, u.Prefix) != nil })
			return nil
		})
		if err != nil || patience.Err() != nil || !slices.ContainsFunc(list, func(u QuotaUsage) bool { return u.Measuring }) {
			return list, len(all) - len(list), err
		}
		select {
		case <-progress:
		case <-patience.Done():
		}
	}
}

// NearQuota returns the number of prefixes that are near their quotas. It checks no permissions.
func (p *Prefixes) NearQuota() int {
	all, _ := p.quotaUsage()
	return len(slices.DeleteFunc(all, func(u QuotaUsage) bool { return !u.Near() }))
}

// quotaUsage returns all quotas, and a channel that is closed when the next scan has finished.
func (p *Prefixes) quotaUsage() (all []QuotaUsage, progress <-chan struct{}) {
	now := p.clock()
	g := p.acquire()
	defer g.release()
	p.meters.mu.Lock()
	defer p.meters.mu.Unlock()
	for _, x := range p.meters.all() {
		refused := x.refusals.read(now).Total
		all = append(all, QuotaUsage{Quota{x.space, string(x.prefix), x.limit.Load()}, x.used.Load(), x.due(g.machine), refused})
	}
	return all, p.meters.progress
}

// Compacts reports whether this member compacts a space automatically while it is the leader.
func (p *Prefixes) Compacts(space mvcc.SpaceID) bool {
	return space != mvcc.SpaceEtcd || p.compaction != AutoCompaction{}
}
