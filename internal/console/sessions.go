package console

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
)

// sessions holds the one-time link and the sessions of a local console. It keeps only hashes, so
// that the time of a comparison reveals nothing about a secret.
type sessions struct {
	mu   sync.Mutex
	link *digest           // nil after the link has been used
	open map[digest]digest // the header secret for each cookie
}

type digest = [sha256.Size]byte

func digestOf(secret string) digest { return sha256.Sum256([]byte(secret)) }

// newLink returns the secret of a new link, which replaces the previous link.
func (s *sessions) newLink() string {
	secret := rand.Text()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.link = new(digestOf(secret))
	return secret
}

// redeem exchanges the secret of the link for the two secrets of a session.
func (s *sessions) redeem(link string) (cookie, header string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.link == nil || *s.link != digestOf(link) {
		return "", "", false
	}
	if s.link = nil; s.open == nil {
		s.open = map[digest]digest{}
	}
	cookie, header = rand.Text(), rand.Text()
	s.open[digestOf(cookie)] = digestOf(header)
	return cookie, header, true
}

// valid reports whether both secrets belong to the same session.
func (s *sessions) valid(cookie, header string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	want, ok := s.open[digestOf(cookie)]
	return ok && want == digestOf(header)
}
