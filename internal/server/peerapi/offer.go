package peerapi

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
)

const expectPath = "/holdfast/v1/expect"

// Waiting is the state that a member with an etcd data directory shares with its peers until it
// runs.
type Waiting struct {
	Offer Offer
	// Chosen is set once the member has decided to import its data.
	Chosen atomic.Pointer[Origin]
	// ExpectedBy lists the members of a restored cluster that has called Expect on this member.
	ExpectedBy atomic.Pointer[MemberList]
}

// Status returns the response to a peer. A member that has chosen large rows responds like a running
// member, because an earlier release would derive a different origin from its offer.
func (m *Waiting) Status() *PeerStatus {
	origin := m.Chosen.Load()
	if origin != nil && origin.Seed.LargeRows() {
		return &PeerStatus{Cluster: origin.Cluster, Members: origin.Seed.Members, Origin: origin}
	}
	return &PeerStatus{Offer: &m.Offer, Origin: origin}
}

// Handler returns the handler for the member's peer URLs.
func (m *Waiting) Handler(log *slog.Logger) http.Handler {
	h := &handler{cluster: m.Offer.Cluster, log: log}
	mux := http.NewServeMux()
	mux.Handle("GET "+peerStatusPath, serveToMembers(h, func(context.Context) (*PeerStatus, error) {
		return m.Status(), nil
	}))
	mux.HandleFunc("POST "+expectPath, func(w http.ResponseWriter, r *http.Request) {
		var members MemberList
		switch {
		case authn.PrincipalFromContext(r.Context()).Kind() != policy.Member:
			http.Error(w, "only members may call this endpoint", http.StatusForbidden)
		case json.NewDecoder(io.LimitReader(r.Body, maxAnswer)).Decode(&members) != nil || len(members) == 0:
			http.Error(w, "expected a member list", http.StatusBadRequest)
		default:
			m.ExpectedBy.Store(&members)
			w.WriteHeader(http.StatusNoContent)
		}
	})
	return mux
}

// Expect tells the members at urls that a restored cluster with the given members includes them. A
// member whose flags name only itself has no other way to find out. Failures are ignored, because
// those members are usually down and the caller repeats the call.
func (d Dialer) Expect(ctx context.Context, urls []string, members MemberList) {
	ctx, cancel := wait.WithTimeout(ctx, peerStatusTimeout/3, urls...)
	defer cancel()
	var told sync.WaitGroup
	for _, raw := range urls {
		told.Go(func() {
			if u, err := url.Parse(raw); err == nil {
				if resp, err := d.ask(ctx, replaceDialTime, *u, http.MethodPost, expectPath, members); err == nil {
					_ = resp.Body.Close()
				}
			}
		})
	}
	told.Wait()
}
