package adminapi

import (
	"maps"
	"net/http"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	// auditSearchBudget is the number of events that one search may examine.
	auditSearchBudget = 100_000
	// auditSearchInterval is how long one audit event stands for all searches of a caller. Otherwise,
	// two callers who watch the log would each find the other's search, and never stop.
	auditSearchInterval = 15 * time.Minute
)

// auditSearch serves admintypes.PathAuditSearch.
type auditSearch struct {
	audits

	mu       sync.Mutex
	recorded map[auditCaller]time.Time
}

// auditCaller holds everything that an audit event says about its principal.
type auditCaller struct {
	name, user, token string
	certificate       policy.Certificate
}

// ServeHTTP implements http.Handler.
func (s *auditSearch) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q, err := admintypes.ParseAuditSearch(r.URL.Query())
	if err != nil {
		writeFault(w, err)
		return
	}
	c, record, err := s.member()
	who := s.principal(r.Context())
	if err == nil {
		err = c.Permit(who, policy.AuditRead)
	}
	if err == nil {
		err = s.once(who, time.Now(), func() error { return c.Administer(who, policy.AuditRead, policy.AuditRead.String(), "search") })
	}
	if err != nil {
		writeFault(w, err)
		return
	}
	found, err := record.Search(r.Context(), q, auditSearchBudget)
	answerJSON(w, found, err)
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
