package authority

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// staleReview is the interval of Review, and the time that a client has to connect again.
	staleReview = 5 * time.Second
	// staleDelay gives the other members time to delete the row of a client that has moved to them.
	staleDelay = 4 * staleReview
	// staleReported is how long after its certificate has expired a client is reported.
	staleReported = 24 * time.Hour
)

// StaleClient is a client that used a certificate until it expired, and has used no later certificate.
type StaleClient struct {
	Name     string    `json:"name"`
	Issuer   string    `json:"issuer"`
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
	Noted    time.Time `json:"noted"`
}

// clientUse describes the latest certificate with which a client has connected to this member.
type clientUse struct {
	cert     policy.Certificate
	notAfter time.Time
	late     bool // it connected in the last tenth of the lifetime, and in the last hour
	cut      bool // a connection was open when the certificate expired
}

// StaleClients finds programs that do not read their renewed certificate. Only completed handshakes
// count as evidence, because a stranger can present any certificate.
type StaleClients struct {
	*base
	own     *ClusterIssuers
	records *records

	mu       sync.Mutex
	seen     map[string]*clientUse // by common name
	reviewed time.Time             // used only by Review
}

// NoteUse records that the holder of leaf has completed a handshake.
func (s *StaleClients) NoteUse(c policy.Certificate, leaf *x509.Certificate) {
	t := s.own.Trusted()
	if !slices.ContainsFunc(t.generations(), func(g *Generation) bool {
		issuer := g.Issuers[policy.RoleClient]
		return issuer != nil && bytes.Equal(issuer.SubjectKeyId, leaf.AuthorityKeyId)
	}) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	use := s.seen[leaf.Subject.CommonName]
	if use == nil && len(s.seen) < maxPending || use != nil && leaf.NotAfter.After(use.notAfter) {
		use = &clientUse{cert: c, notAfter: leaf.NotAfter}
		s.seen[leaf.Subject.CommonName] = use
	}
	if use != nil && use.cert == c {
		use.late = leaf.NotAfter.Sub(s.o.Now()) < min(time.Hour, leaf.NotAfter.Sub(leaf.NotBefore)/10)
	}
}

// NoteExpired records that this member has closed a connection because its certificate expired.
func (s *StaleClients) NoteExpired(c policy.Certificate, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if use := s.seen[name]; use != nil && use.cert == c {
		use.cut = true
	}
}

// Review stores the stale clients of this member, and deletes the rows of clients that have returned to
// this member. Each member calls it once a second.
func (s *StaleClients) Review(ctx context.Context) error {
	now := s.o.Now()
	if now.Sub(s.reviewed).Abs() < staleReview {
		return nil
	}
	s.reviewed = now
	var errs []error
	for name, use := range s.takeExpired(now) {
		errs = append(errs, s.store(ctx, name, use))
	}
	var over []*mvcc.KV
	err := s.space.Scan(ctx, caspace.Prefix(caspace.StaleClientRows), true, caspace.JSON(func(kv *mvcc.KV, c StaleClient) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if use := s.seen[c.Name]; use != nil && use.notAfter.After(c.NotAfter) || now.Sub(c.NotAfter).Abs() > staleReported {
			over = append(over, kv)
		}
		return nil
	}))
	return errors.Join(append(errs, err, s.remove(ctx, over))...)
}

func (s *StaleClients) takeExpired(now time.Time) map[string]clientUse {
	s.mu.Lock()
	defer s.mu.Unlock()
	expired := map[string]clientUse{}
	for name, use := range s.seen {
		if now.Sub(use.notAfter) > staleReview {
			expired[name] = *use
			delete(s.seen, name)
		}
	}
	return expired
}

// store writes the row of a client, unless its certificate was meant to expire.
func (s *StaleClients) store(ctx context.Context, name string, use clientUse) error {
	if !use.cut && !use.late {
		return nil
	}
	r, err := s.records.issued(ctx, use.cert, true)
	if err != nil || (r.Renewable == nil || !*r.Renewable) && (r.via() != viaOIDC || !use.cut) { // a job may end shortly before its certificate
		return err
	}
	_, err = s.commitJSON(ctx, s.o.System, digestKey(caspace.StaleClientRows, name), StaleClient{name, use.cert.Issuer, use.cert.Serial, use.notAfter.UTC(), s.now()})
	return err
}

// List returns up to limit stale clients whose access has not been withdrawn. It reads this member's
// local state.
func (s *StaleClients) List(ctx context.Context, limit int) (list []StaleClient, err error) {
	now := s.o.Now()
	err = s.space.Scan(ctx, caspace.Prefix(caspace.StaleClientRows), true, caspace.JSON(func(_ *mvcc.KV, c StaleClient) error {
		if now.Sub(c.Noted) < staleDelay || now.Sub(c.NotAfter) > staleReported {
			return nil
		}
		if withdrawn, err := s.withdrawn(ctx, c); err != nil || withdrawn {
			return err
		}
		if list = append(list, c); len(list) == limit {
			return caspace.ErrStop
		}
		return nil
	}))
	return list, err
}

func (s *StaleClients) withdrawn(ctx context.Context, c StaleClient) (bool, error) {
	cert := policy.Certificate{Issuer: c.Issuer, Serial: c.Serial}
	r, err := s.records.issued(ctx, cert, true)
	if err != nil {
		return false, err
	}
	if r.via() == viaOIDC { // no chain links it to the certificates that a removal has revoked
		if names, err := s.takenNames(); err != nil || !names.has(c.Name) {
			return true, err
		}
	}
	if r.Grant != "" {
		kv, err := s.space.Get(ctx, grantKey(r.Grant), true)
		if err != nil || kv == nil {
			return true, err
		}
		if g, err := parseGrant(kv); err != nil || g.Revoked != nil {
			return true, err
		}
	}
	return s.records.isRevoked(ctx, cert, renewalChainOf(cert, r))
}
