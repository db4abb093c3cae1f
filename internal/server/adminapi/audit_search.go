package adminapi

import (
	"maps"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	// auditSearchBudget is the number of events that one search may examine.
	auditSearchBudget = 100_000
	// auditSearchInterval is how long one audit event stands for all searches of a caller. Otherwise,
	// two callers who watch the log would each find the other's search, and never stop.
	auditSearchInterval = 15 * time.Minute
)

// auditSearch serves api.SearchAudit.
type auditSearch struct {
	mu       sync.Mutex
	recorded map[auditCaller]time.Time
}

// auditCaller holds everything that an audit event says about its principal.
type auditCaller struct {
	name, user, token string
	certificate       policy.Certificate
}

func (s *auditSearch) search(c *call, q admintypes.AuditSearch) (audit.Found, error) {
	err := c.Core.Permit(c.who, c.action)
	if err == nil {
		err = s.once(c.who, time.Now(), func() error { return c.Core.Administer(c.who, c.action, c.action.String(), "search") })
	}
	if err != nil {
		return audit.Found{}, err
	}
	if err := turns.From(c.ctx).Take(c.ctx); err != nil {
		return audit.Found{}, err
	}
	return c.Record.Search(c.ctx, audit.Query(q), auditSearchBudget)
}

// once calls record, unless it has succeeded for who within auditSearchInterval.
func (s *auditSearch) once(who policy.Principal, now time.Time, record func() error) error {
	caller := auditCaller{name: who.Name(), user: who.User(), token: who.Token()}
	caller.certificate, _ = who.Certificate()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.recorded, func(_ auditCaller, at time.Time) bool { return now.Sub(at) >= auditSearchInterval })
	if _, ok := s.recorded[caller]; ok {
		return nil
	}
	if err := record(); err != nil {
		return err
	}
	if s.recorded == nil {
		s.recorded = map[auditCaller]time.Time{}
	}
	s.recorded[caller] = now
	return nil
}
